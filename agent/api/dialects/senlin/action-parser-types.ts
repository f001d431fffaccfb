import type { ElasticOrder } from "#shared/elastic/action-orders.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";

import type { SenlinDeps } from "./deps.ts";
import { senlinError } from "./errors.ts";
import type { Values } from "./body-validation.ts";

/** Builds the planner order for a cluster's current state. Throws if the action is invalid in that state. */
export type OrderBuilder = (cluster: ElasticCluster) => ElasticOrder;

/** Parses an action's parameters. Throws if they are malformed, without resolving references. */
export type ActionParser = (given: Values, deps: Pick<SenlinDeps, "queries" | "clock">) => OrderBuilder;

export function badRequest(why: string): Error {
  return senlinError("BadRequest", why);
}
