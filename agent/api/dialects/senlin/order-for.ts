import type { ElasticOrder } from "#shared/elastic/orders.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";

import type { SenlinDeps } from "./deps.ts";
import { refusal } from "./errors.ts";
import type { Values } from "./values.ts";

/** Builds the planner order for a cluster's current state. Throws if the action is invalid in that state. */
export type OrderFor = (cluster: ElasticCluster) => ElasticOrder;

/** Parses an action's parameters. Throws if they are malformed, without resolving references. */
export type Reader = (given: Values, deps: Pick<SenlinDeps, "queries" | "clock">) => OrderFor;

export function no(why: string): Error {
  return refusal("BadRequest", why);
}
