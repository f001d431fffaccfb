import { AppError } from "#shared/errors/app-error.ts";
import { restoreRetained } from "#shared/instances/retained-file-plans.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";

import { askAllHosts } from "./backup-lookup.ts";
import { requireInstance } from "./instances.ts";
import { JOB_NOTE } from "./jobs.ts";
import type { NativeDeps } from "./native-deps.ts";
import { defineRoutes, READ_CLUSTER, WRITE } from "./route-access.ts";
import { submitJob } from "./submit-job.ts";

/** Routes that list and restore the files that hosts retain of deleted, replaced and changed instances. */
export const retainedFileRoutes = defineRoutes("Instances", (route, deps) => {
  const { queries, jobs } = deps;

  route("GET /retained-files", READ_CLUSTER)
    .describe("listRetainedFiles", "List the retained files of instances, newest first")
    .handle(async (request) => {
      const { found, unreached } = await survey(deps, request.query.instance ?? null);
      // Each host of a shared directory lists its files.
      const distinct = new Map(found.map((one) => [one.id, one]));
      return {
        files: [...distinct.values()].map(({ id, instance, at, disks, hasHome, host }) => ({
          id,
          instance,
          at_ms: at,
          disks_mib: disks.map(({ size }) => size),
          has_directory: hasHome,
          host,
        })),
        not_reached: unreached,
      };
    });

  route("POST /instances/:instance/restore-retained", WRITE)
    .describe("restoreRetainedFiles", "Replace an instance's files with retained ones")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { id, disk } = request.body;
      const { found, unreached } = await survey(deps, id);
      const instance = requireInstance(queries, request.params.instance);
      const copies = found.filter((one) => one.id === id);
      const files = copies.find(({ peer }) => peer === assignedHostOf(instance)) ?? copies[0];
      if (files === undefined) {
        const hint =
          unreached.length === 0
            ? "see `muster instances retained`"
            : `no response from ${formatNameList(unreached)}`;
        throw new AppError("not_found", { what: `the retained copy ${id} (${hint})` });
      }
      return submitJob(jobs, request, reply, {
        name: "INSTANCE_RESTORE",
        params: { instance_name: instance.name, retained: id },
        result: null,
        ...restoreRetained(queries, instance, files, disk),
      });
    });
});

function survey({ queries, retainedFiles }: NativeDeps, match: string | null) {
  return askAllHosts(queries, (peer) => retainedFiles?.on(peer, match));
}
