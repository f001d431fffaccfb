import { randomUUID } from "node:crypto";

import type { FastifyContextConfig } from "fastify";
import type { Static } from "typebox";
import { Value } from "typebox/value";

import { endIfDryRun } from "#agent/api/http/dry-run.ts";
import type { Queries } from "#agent/api/ports.ts";
import type { BodyOf } from "#shared/contract/native-request.ts";
import type { NewVolume } from "#shared/contract/volumes.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { lockOf } from "#shared/instances/job-steps.ts";
import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { growDisk } from "#shared/instances/operation-plans.ts";
import { deleteVolume } from "#shared/instances/volumes/backup-plans.ts";
import { creationSteps } from "#shared/instances/volumes/creation-plans.ts";
import { placeVolumes } from "#shared/instances/volumes/placement.ts";
import type { OperationWork } from "#shared/jobs/operation-plan.ts";
import { formatSize, mibOf } from "#shared/manifest/section.ts";
import { parseVolume } from "#shared/manifest/volume-spec.ts";
import { VOLUME_MIB_MAX, VOLUME_MIB_MIN, VOLUME_NAME_RULE, VolumeName } from "#shared/model/volume-mounts.ts";
import { reservedMibOf } from "#shared/registry/queries/instance-volumes.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import { volumeNamed } from "#shared/registry/queries/volumes.ts";

import { JOB_NOTE } from "./jobs.ts";
import { requireInstanceHost } from "./name-lookup.ts";
import { defineRoutes, OPERATE, READ_CLUSTER, WRITE } from "./route-access.ts";
import { submitJob } from "./submit-job.ts";
import { allVolumes, requireVolume, toDetail, toSummary, type FoundVolume } from "./volume-view.ts";

const READ_VOLUMES: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["volumes", "instances", "tasks", "members"], hasLiveData: true },
};
export const VOLUME_PATH = {
  pathParams: { volume: "A volume's name, or `INSTANCE:PATH` for an instance's own volume." },
};

/** Routes for containers' volumes. Imports and exports are in volume-transfers.ts. */
export const volumeRoutes = defineRoutes("Volumes", (route, { queries, jobs }) => {
  const operation = (name: string, volume: { readonly name: string }, work: OperationWork) => ({
    name,
    params: { name: volume.name },
    result: null,
    ...work,
  });

  route("GET /volumes", READ_VOLUMES)
    .describe("listVolumes", "List the named volumes, and the instances' own")
    .handle(async () => ({ volumes: allVolumes(queries).map((one) => toSummary(queries, one)) }));

  route("GET /volumes/:volume", READ_VOLUMES)
    .describe("getVolume", "Get a volume", VOLUME_PATH)
    .handle(async (request) => toDetail(queries, requireVolume(queries, request.params.volume)));

  route("POST /volumes", { ...WRITE, validatesDryRun: true })
    .describe("createVolume", "Create a named volume, with the fields of a manifest")
    .about(JOB_NOTE)
    .handle((request, reply) => {
      const work = creation(queries, request.body);
      endIfDryRun(request);
      return submitJob(jobs, request, reply, operation("VOLUME_CREATE", request.body, work));
    });

  route("POST /volumes/:volume/grow", WRITE)
    .describe("growVolume", "Enlarge a volume to `size`", VOLUME_PATH)
    .about(JOB_NOTE)
    .handle((request, reply) => {
      const found = requireVolume(queries, request.params.volume);
      const work = growth(queries, found, mibOf(request.body.size));
      return submitJob(jobs, request, reply, operation("VOLUME_GROW", found, work));
    });

  route("POST /volumes/:volume/move", OPERATE)
    .describe(
      "moveVolume",
      "Move a volume to another host, with its users and their other volumes",
      VOLUME_PATH,
    )
    .about(`By default, it moves to its replica's host. ${JOB_NOTE}`)
    .handle((request, reply) => {
      const found = requireVolume(queries, request.params.volume);
      const work = move(queries, found, request.body);
      return submitJob(jobs, request, reply, operation("VOLUME_MOVE", found, work));
    });

  route("DELETE /volumes/:volume", WRITE)
    .describe("deleteVolume", "Delete a named volume that nothing mounts, after a final backup", VOLUME_PATH)
    .about(JOB_NOTE)
    .handle((request, reply) => {
      const found = requireVolume(queries, request.params.volume);
      if (found.record?.name === undefined)
        throw refusal("delete", found, "it is an instance's own; remove it from that instance's `volumes`");
      const work = deleteVolume(queries, found.record, { backup: request.query.backup ?? true });
      return submitJob(jobs, request, reply, operation("VOLUME_DELETE", found, work));
    });
});

export function refusal(verb: string, { name }: { readonly name: string }, reason: string): AppError {
  return new AppError("change_refused", { what: `${verb} the volume ${name}`, reason });
}

function requireSizeFrom(least: number, size: number): void {
  if (size >= least && size <= VOLUME_MIB_MAX) return;
  const rule = `must be from ${formatSize(least)} to ${formatSize(VOLUME_MIB_MAX)}`;
  throw new AppError("bad_request", { field: "size", rule });
}

function creation(
  queries: Queries,
  { name, host, backup_interval_h: hours, ...spec }: Static<typeof NewVolume>,
): OperationWork {
  if (!Value.Check(VolumeName, name))
    throw new AppError("bad_request", { field: "name", rule: `must be ${VOLUME_NAME_RULE}` });
  if (volumeNamed(queries.registry, name) !== undefined)
    throw refusal("create", { name }, "it exists already");
  const { size, grows = false, replicas = 2 as const } = parseVolume(spec);
  requireSizeFrom(VOLUME_MIB_MIN, size);
  const among = host === undefined ? undefined : new Set([requireInstanceHost(queries, host).peer]);
  const found = placeVolumes(
    queries,
    { disk: reservedMibOf({ size, grows }), memory: 0, users: [] },
    { among },
  );
  if (found.host === null)
    throw refusal("create", { name }, `no host can take it: ${found.reasons.join("; ")}`);
  const settings = { id: randomUUID(), name, size, grows, replicas, host: found.host.peer };
  return {
    steps: creationSteps({
      type: "volume.create",
      ...settings,
      ...(hours !== undefined && { backup_interval_h: hours }),
    }),
  };
}

function growth(queries: Queries, found: FoundVolume, size: number): OperationWork {
  if (size < (found.record === undefined ? found.disk : found.record).size)
    throw refusal("shrink", found, "volumes only grow");
  requireSizeFrom(VOLUME_MIB_MIN, size);
  if (found.record === undefined)
    return growDisk(queries, found.instance, found.instance.disks.indexOf(found.disk), size);
  const { id, of } = found.record;
  return { commands: [{ type: "volume.change", id, size }], locks: [lockOf(of?.instance ?? id)] };
}

function move(
  queries: Queries,
  found: FoundVolume,
  body: BodyOf<"POST /volumes/:volume/move">,
): OperationWork {
  const { to, even_if_behind: evenIfBehind } = body ?? {};
  const host = to === undefined ? undefined : requireInstanceHost(queries, to).peer;
  if (host === (found.record === undefined ? assignedHostOf(found.instance) : found.record.host))
    throw refusal("move", found, "it is on that host already");
  const where = { ...(host !== undefined && { host }), ...(evenIfBehind && { evenIfBehind }) };
  return found.record === undefined
    ? planOnLeader({ what: "move_instance", instance: found.instance.uuid, where })
    : planOnLeader({ what: "move_volume", volume: found.record.id, where });
}
