import { enforceReview, reviewOf } from "#agent/api/http/dry-run.ts";
import type { Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { yieldLosses } from "#shared/cluster/bootstrap/split-brain-losses.ts";
import type { Cluster } from "#shared/contract/native-api.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { COPY_AFTER_MS_DEFAULT } from "#shared/registry/records/cluster.ts";

import { READ_SETTINGS, ADMIN_RECOVERY, WRITE, defineRoutes } from "./route-access.ts";
import { clusterSummary } from "./host-and-cluster-views.ts";
import { policyOf } from "#shared/registry/queries/instance-policy.ts";

/** Routes for the cluster's identity and settings. */
export const clusterRoutes = defineRoutes("Cluster", (route, { commands, queries }) => {
  route("GET /cluster", READ_SETTINGS)
    .describe("getCluster", "Get the cluster's name, ID and settings")
    .handle(async () => toCluster(queries));

  route("PATCH /cluster", WRITE)
    .describe("changeCluster", "Change the specified cluster settings")
    .handle(async (request) => {
      const { disk_templates: templates, ...settings } = request.body.settings ?? {};
      const policy = templates && {
        instance_policy: {
          ...queries.registry.cluster?.instancePolicy,
          "disk-templates": [...new Set(templates)],
        },
      };
      await commands.submit(
        { type: "cluster.configure", ...settings, ...policy },
        writeContext(request, { topic: "cluster", id: "" }),
      );
      return toCluster(queries);
    });

  route("POST /cluster/yield", ADMIN_RECOVERY)
    .describe("yieldCluster", "Resolve a split brain by discarding the changes on this host's side")
    .about(
      "If the cluster has split into two independent clusters, the hosts on this host's side back up their copy of the registry and leave. They can then join the other side.",
    )
    .handle(async (request) => {
      const losses = yieldLosses(queries.registry, queries.split());
      enforceReview(reviewOf(request), { cluster: queries.registry.cluster, losses });
      const cluster = queries.registry.cluster?.name ?? "";
      const { to, hosts, notReached } = await commands.yieldIncarnation();
      const views = hosts.map(({ host, backup, onlyHere }) => ({ host, backup, only_here: onlyHere }));
      return { cluster, incarnation: to, hosts: views, not_reached: [...notReached] };
    });
});

function toCluster({ registry }: Queries): Cluster {
  const { cluster } = registry;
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
      disk_templates: policyOf(registry)["disk-templates"],
    },
  };
}
