import type { ActionOrder } from "#shared/scaling-groups/action-job-specs.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";

import type { SenlinDeps } from "./route-dependencies.ts";
import type { Values } from "./body-validation.ts";

/** Builds the planner order for a cluster's current state. Throws if the action is invalid in that state. */
export type OrderBuilder = (cluster: ScalingGroup) => ActionOrder;

export type ParserDeps = Pick<SenlinDeps, "queries" | "clock">;

/** Parses an action's parameters. Throws if they are malformed, without resolving references. */
export type ActionParser = (given: Values, deps: ParserDeps) => OrderBuilder;
