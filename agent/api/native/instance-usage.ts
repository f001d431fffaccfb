import type { HostUsage } from "#agent/ports/instances.ts";
import type { UsageOfInstance } from "#shared/contract/instances.ts";
import { instanceView, instanceViews, isRunning, type InstanceView } from "#shared/instances/status-views.ts";

import { READ_CLUSTER, defineRoutes } from "./route-access.ts";
import { requireInstance } from "./instances.ts";

const UNRESPONSIVE = "the instance's host is not responding";

/** Serves instance resource usage through any agent. An unresponsive host does not fail the request. */
export const usageRoutes = defineRoutes("Instances", (route, { queries, usages }) => {
  if (usages === undefined) return;

  route("GET /instances/usage", READ_CLUSTER)
    .describe("listUsage", "List the resource usage of all instances")
    .handle(async () => {
      const views = instanceViews(queries);
      const hosts = new Set(views.flatMap((view) => hostToQuery(view) ?? []));
      const reported = new Map(
        await Promise.all([...hosts].map(async (host) => [host, await usages.on(host, null)] as const)),
      );
      return { instances: views.map((view) => toUsage(view, reported.get(hostToQuery(view) ?? ""))) };
    });

  route("GET /instances/:instance/usage", READ_CLUSTER)
    .describe("getUsage", "Get the resource usage of an instance; if `usage` is null, `reason` explains why")
    .handle(async ({ params }) => {
      const instance = requireInstance(queries, params.instance);
      const view = instanceView(queries, instance);
      const host = hostToQuery(view);
      return toUsage(view, host === null ? undefined : await usages.on(host, instance.uuid));
    });
});

/** Returns the host to query for usage; null unless the instance runs, to avoid waiting for a down host. */
function hostToQuery(view: InstanceView): string | null {
  return isRunning(view) === true ? (view.host?.peer ?? null) : null;
}

/** @param reported The resource usage from the instance's host. Omitted if the host was not queried. */
function toUsage(
  { instance: { name, uuid }, host, status }: InstanceView,
  reported?: HostUsage,
): UsageOfInstance {
  const identity = { name, uuid, host: host?.name ?? null };
  const without = (reason: string): UsageOfInstance => ({ ...identity, usage: null, reason });
  if (reported === undefined)
    return without(status.startsWith("ERROR_node") ? UNRESPONSIVE : "the instance is not running");
  if (reported === "silent") return without(UNRESPONSIVE);
  const usage = reported.get(uuid);
  return usage === undefined
    ? without("usage has not been measured yet")
    : { ...identity, usage, reason: null };
}
