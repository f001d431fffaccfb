import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";
import { Type } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import type { HostUsage, Usages } from "#agent/ports/instances.ts";
import { UsageList, UsageOfInstance } from "#shared/contract/instances.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { instanceView, instanceViews, isRunning, type InstanceView } from "#shared/instances/status-views.ts";
import { resolveInstance } from "#shared/registry/queries/instances.ts";

import { READ_CLUSTER } from "./route-access.ts";

const Named = Type.Object({ instance: Type.String({ minLength: 1, maxLength: 256 }) });

const UNRESPONSIVE = "its host does not answer";
const REASONS = { silent: UNRESPONSIVE, older: "the agent of its host is too old to tell" } as const;

/** Serves instance resource usage through any agent. An unresponsive host does not fail the request. */
export const usageRoutes: FastifyPluginAsyncTypebox<{ queries: Queries; usages?: Usages }> = async (
  app,
  { queries, usages },
) => {
  if (usages === undefined) return;

  app.get(
    "/instances/usage",
    { schema: { response: { 200: UsageList } }, config: READ_CLUSTER },
    async () => {
      const views = instanceViews(queries);
      const hosts = new Set(views.flatMap((view) => hostToQuery(view) ?? []));
      const reported = new Map(
        await Promise.all([...hosts].map(async (host) => [host, await usages.on(host, null)] as const)),
      );
      return { instances: views.map((view) => toUsage(view, reported.get(hostToQuery(view) ?? ""))) };
    },
  );

  const one = { schema: { params: Named, response: { 200: UsageOfInstance } }, config: READ_CLUSTER };
  app.get("/instances/:instance/usage", one, async ({ params }) => {
    const instance = resolveInstance(queries.registry, params.instance);
    if (instance === undefined) throw new AppError("instance_not_found", { instance: params.instance });
    const view = instanceView(queries, instance);
    const host = hostToQuery(view);
    return toUsage(view, host === null ? undefined : await usages.on(host, instance.uuid));
  });
};

/** Returns null unless the instance is running, to avoid waiting for a host that is down. */
function hostToQuery(view: InstanceView): string | null {
  return isRunning(view) === true ? (view.host?.peer ?? null) : null;
}

/** @param reported Omitted if the host was not queried. */
function toUsage(
  { instance: { name, uuid }, host, status }: InstanceView,
  reported?: HostUsage,
): UsageOfInstance {
  const identity = { name, uuid, host: host?.name ?? null };
  const without = (reason: string): UsageOfInstance => ({ ...identity, usage: null, reason });
  if (reported === undefined)
    return without(status.startsWith("ERROR_node") ? UNRESPONSIVE : "it does not run");
  if (typeof reported === "string") return without(REASONS[reported]);
  const usage = reported.get(uuid);
  return usage === undefined ? without("it is not measured yet") : { ...identity, usage, reason: null };
}
