import type { FastifyRequest } from "fastify";

import { enforceReview, reviewOf } from "#agent/api/http/dry-run.ts";
import type { VolumeTransferKind } from "#agent/ports/instances.ts";
import { liveReportOf } from "#shared/instances/cluster-view.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { requestedLoss } from "#shared/model/data-loss-warning.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { labelOf, usersOf } from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { whyNoRecord } from "#shared/instances/volumes/volume-state.ts";

import { defineRoutes, WRITE } from "./route-access.ts";
import { requireVolume } from "./volume-view.ts";
import { refusal, VOLUME_PATH } from "./volumes.ts";

const SESSION_NOTE =
  "Opens a console session with the frames of `POST instances/{instance}/exec`. Only the exit code 0 means success.";

/** Routes that carry a volume's files as a tar archive, through any agent. */
export const volumeTransferRoutes = defineRoutes("Volumes", (route, { queries, consoles }, app) => {
  if (consoles === undefined) return;

  const requireServed = (verb: string, text: string): Volume => {
    const found = requireVolume(queries, text);
    if (found.record === undefined)
      throw refusal(
        verb,
        found,
        `${whyNoRecord(found.instance).why}; run tar with \`muster instances exec\``,
      );
    const { host, next } = found.record;
    if (liveReportOf(queries, host) === null)
      throw refusal(verb, found, `its host ${nameOf(queries.registry, host)} is not responding`);
    if (next !== null) throw refusal(verb, found, "it is moving to another host");
    return found.record;
  };
  const open = async (request: FastifyRequest, volume: Volume, kind: VolumeTransferKind) => {
    request.attempt?.beforeEffect();
    const session = await consoles.open(volume.host, volume.id, kind);
    const action = kind === "export" ? "volume.export" : "volume.import";
    app.accessAudit.record(request, action, `volumes/${labelOf(queries.registry, volume)}`);
    return { session: `${volume.host}.${session}` };
  };

  route("POST /volumes/:volume/import", WRITE)
    .describe("importVolume", "Fill a volume from a tar archive", VOLUME_PATH)
    .about(`${SESSION_NOTE} The input is the uncompressed archive. Nothing changes until it has ended.`)
    .handle(async (request, reply) => {
      const [{ registry }, { force = false }] = [queries, request.query];
      const volume = requireServed("import into", request.params.volume);
      const subject = `Volume ${labelOf(registry, volume)}`;
      const running = usersOf(registry, volume).flatMap((one) => (one.wanted === "up" ? one.name : []));
      const restart = `${subject} gets new files, which restarts ${formatNameList(running)}.`;
      const losses = [
        ...(force ? [requestedLoss("data", `${subject} loses all the files that it has now.`)] : []),
        ...(running.length > 0 ? [requestedLoss("uptime", restart)] : []),
      ];
      enforceReview(reviewOf(request), { cluster: registry.cluster, losses });
      const opened = await open(request, volume, force ? "replace" : "import");
      reply.code(201);
      return opened;
    });

  route("POST /volumes/:volume/export", WRITE)
    .describe("exportVolume", "Read a volume's files as a tar archive", VOLUME_PATH)
    .about(`${SESSION_NOTE} The output is the archive. The volume's users keep running.`)
    .handle(async (request, reply) => {
      const opened = await open(request, requireServed("export", request.params.volume), "export");
      reply.code(201);
      return opened;
    });
});
