import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";

import { DryRunEnded, isDryRun } from "#agent/api/http/dry-run.ts";
import type { Commands, Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/route-helpers.ts";
import { yieldLosses } from "#shared/cluster/bootstrap/split-brain-losses.ts";
import { Cluster, ClusterPatch, YieldedCluster } from "#shared/contract/native.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { COPY_AFTER_MS_DEFAULT } from "#shared/registry/records/cluster.ts";

import { READ_SETTINGS, ADMIN_RECOVERY, WRITE } from "./route-access.ts";
import { clusterSummary } from "./views.ts";

/** Routes for the cluster's identity and settings. */
export const clusterRoutes: FastifyPluginAsyncTypebox<{ commands: Commands; queries: Queries }> = async (
  app,
  { commands, queries },
) => {
  const read = { schema: { response: { 200: Cluster } }, config: READ_SETTINGS };
  app.get("/cluster", read, async () => toCluster(queries));

  const change = { schema: { body: ClusterPatch, response: { 200: Cluster } }, config: WRITE };
  app.patch("/cluster", change, async (request) => {
    const { settings = {} } = request.body;
    await commands.submit(
      { type: "cluster.configure", ...settings },
      writeContext(request, { topic: "cluster", id: "" }),
    );
    return toCluster(queries);
  });

  const yieldRoute = { schema: { response: { 200: YieldedCluster } }, config: ADMIN_RECOVERY };
  app.post("/cluster/yield", yieldRoute, async (request) => {
    if (isDryRun(request)) throw new DryRunEnded(yieldLosses(queries.registry, queries.split()));
    const cluster = queries.registry.cluster?.name ?? "";
    const { to, hosts, notReached } = await commands.yieldIncarnation();
    const views = hosts.map(({ host, backup, onlyHere }) => ({ host, backup, only_here: onlyHere }));
    return { cluster, incarnation: to, hosts: views, not_reached: [...notReached] };
  });
};

function toCluster({ registry: { cluster } }: Queries): Cluster {
  if (cluster === null) throw new AppError("not_in_cluster", {});
  const { settings } = cluster;
  return {
    ...clusterSummary(cluster),
    settings: {
      candidate_pool_size: settings.candidatePoolSize,
      failed_after_ms: settings.failedAfterMs,
      repair_policy: settings.repairPolicy,
      automatic_failover: settings.automaticFailover ?? true,
      copy_after_ms: settings.copyAfterMs ?? COPY_AFTER_MS_DEFAULT,
    },
  };
}
