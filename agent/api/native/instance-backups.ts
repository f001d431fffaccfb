import type { FastifyReply, FastifyRequest } from "fastify";

import { writeContext } from "#agent/api/http/caller-context.ts";
import { deleteBackupStep, snapshotInstance } from "#shared/instances/backup-plans.ts";
import { restoreInstance } from "#shared/instances/restore-plans.ts";
import type { InstancePlan } from "#shared/instances/job-steps.ts";
import { ENCRYPTED_VERSION } from "#shared/model/stored-backups.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { standingOf } from "#shared/registry/queries/usable-backups.ts";

import {
  chooseFromAllHosts,
  listAllBackups,
  requireStillAuthenticated,
  warningsOf,
} from "./backup-lookup.ts";
import { requireInstance, requireInstanceBackup } from "./instances.ts";
import { JOB_NOTE } from "./jobs.ts";
import { defineRoutes, OPERATE, READ_CLUSTER, WRITE } from "./route-access.ts";

/** Routes that take, list, restore and delete the backups of instances. */
export const instanceBackupRoutes = defineRoutes("Instances", (route, deps) => {
  const { queries, jobs, instanceBackups } = deps;
  const submit = async (
    request: FastifyRequest,
    reply: Pick<FastifyReply, "code">,
    op: { readonly name: string; readonly params: Readonly<Record<string, string>> },
    { steps, locks }: Pick<InstancePlan, "steps" | "locks">,
  ) => {
    const job = await jobs.submit({ ops: [{ ...op, steps }], locks }, writeContext(request));
    reply.code(202);
    return { job };
  };

  route("GET /instance-backups", READ_CLUSTER)
    .describe("listInstanceBackups", "List the snapshots and scheduled backups of instances, newest first")
    .handle(async () => {
      const { registry } = queries;
      const { backups, unreached } = await listAllBackups(queries, instanceBackups);
      return {
        backups: backups
          .filter(({ isVolume }) => !isVolume)
          .map(({ instance, name, bytes, guest, job, version, peer, ...backup }) => ({
            id: backup.id,
            instance: registry.instances.get(instance)?.name ?? name,
            instance_uuid: instance,
            kind: job === null ? ("scheduled" as const) : ("snapshot" as const),
            at_ms: backup.at,
            bytes,
            guest,
            encrypted: version === ENCRYPTED_VERSION,
            found_at: nameOf(registry, peer),
            ...standingOf(registry, backup),
          })),
        not_reached: unreached,
      };
    });

  route("POST /instances/:instance/snapshot", OPERATE)
    .describe("snapshotInstance", "Save an instance's disks to the backup store, without stopping it")
    .about(JOB_NOTE)
    .handle((request, reply) => {
      const instance = requireInstance(queries, request.params.instance);
      const op = { name: "INSTANCE_SNAPSHOT", params: { instance_name: instance.name } };
      return submit(request, reply, op, snapshotInstance(queries, instance));
    });

  route("POST /instances/:instance/restore", WRITE)
    .describe("restoreInstance", "Replace an instance's disks with those of a backup")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const backup = await requireInstanceBackup(deps, request.body.backup);
      requireStillAuthenticated(backup, request.body.authenticated);
      const instance = requireInstance(queries, request.params.instance);
      const op = { name: "INSTANCE_RESTORE", params: { instance_name: instance.name, backup: backup.id } };
      const started = await submit(request, reply, op, restoreInstance(queries, instance, backup));
      return { ...started, ...warningsOf(backup) };
    });

  route("DELETE /instance-backups/:backup", WRITE)
    .describe("deleteInstanceBackup", "Delete an instance's backup")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { backup: id } = request.params;
      const backup = await chooseFromAllHosts(queries, instanceBackups, id);
      const op = { name: "INSTANCE_BACKUP_DELETE", params: { instance_name: backup.name, backup: id } };
      return submit(request, reply, op, { steps: [deleteBackupStep(backup)], locks: [] });
    });
});
