import { writeContext } from "#agent/api/http/caller-context.ts";
import type { StoredIncarnationList } from "#shared/contract/backup-incarnations.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { DISK_TASK_TIMEOUT_MS, hostTaskStep } from "#shared/instances/job-steps.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { DELETE_INCARNATION_TASK, whyKeptWhole } from "#shared/registry/queries/stored-incarnations.ts";

import { JOB_NOTE } from "./jobs.ts";
import type { NativeDeps } from "./native-deps.ts";
import { defineRoutes, READ_CLUSTER, WRITE } from "./route-access.ts";

const LIST_MS_MAX = 120_000;

/** Routes that list and delete what drills and ancestors have left in the backup store. */
export const backupIncarnationRoutes = defineRoutes("Cluster", (route, deps) => {
  const { queries, jobs, clock } = deps;

  route("GET /backup-incarnations", READ_CLUSTER)
    .describe("listBackupIncarnations", "List the cluster's incarnations that have backups in the store")
    .handle(() => listIncarnations(deps));

  route("DELETE /backup-incarnations/:tag", WRITE)
    .describe("deleteBackupIncarnation", "Delete another incarnation's backups, except those still needed")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { tag } = request.params;
      const found = (await listIncarnations(deps)).incarnations.find((one) => one.tag === tag);
      if (found === undefined) throw new AppError("not_found", { what: `a backup with the tag ${tag}` });
      const reason = whyKeptWhole(queries.registry, found, clock.now());
      if (reason !== null)
        throw new AppError("change_refused", { what: `delete the backups of ${tag}`, reason });
      const params = { tag, count: found.removable, newestMs: found.newest_at_ms };
      const steps = [hostTaskStep(DELETE_INCARNATION_TASK, queries.agent, params, DISK_TASK_TIMEOUT_MS)];
      const ops = [{ name: "INCARNATION_BACKUPS_DELETE", params: { name: tag }, steps }];
      const job = await jobs.submit({ ops, locks: [] }, writeContext(request));
      reply.code(202);
      return { job };
    });
});

async function listIncarnations({ storeIncarnations }: NativeDeps): Promise<StoredIncarnationList> {
  const listed = await storeIncarnations?.list(AbortSignal.timeout(LIST_MS_MAX)).catch((error: unknown) => {
    throw new AppError("change_refused", { what: "list the backup store", reason: errorMessage(error) });
  });
  return listed ?? { location: "", incarnations: [] };
}
