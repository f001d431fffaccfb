import { Type } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";
import { RebalancerOptions } from "#shared/model/sharding.ts";
import { appliedContent } from "#shared/registry/queries/database-config.ts";
import { addVersion, checkApplicable } from "./database-config.ts";
import { rule } from "./define-command.ts";
import { done, recordSet } from "./result-types.ts";
import { SHARDING, shardingAfter, ShardingSettings } from "./sharding.ts";

/** Options of the rebalancer, each of which null resets to vshard's default. */
const RebalancerChange = Type.Unsafe<{
  readonly [O in keyof RebalancerOptions]?: RebalancerOptions[O] | null;
}>(
  Type.Object(
    Object.fromEntries(
      Object.entries(RebalancerOptions.properties).map(([name, one]) => [name, Type.Optional(Nullable(one))]),
    ),
  ),
);

/**
 * Publishes a version that differs from the applied one only in the given sharding settings, and copies those into the
 * draft. Turns sharding on if it is off.
 */
const changeSharding = rule(
  { ...ShardingSettings, rebalancer: Type.Optional(RebalancerChange) },
  (state, change, { at }) => {
    const applied = appliedContent(state);
    const [[before], drafted] = [applied.shardings, state.shardings.get(SHARDING)];
    const content = { ...applied, shardings: [shardingAfter(state, before, change)] };
    const refused = checkApplicable(state, content);
    if (refused !== null) return refused;
    const isRemovalDrafted = before !== undefined && drafted === undefined;
    if (!isRemovalDrafted) state.shardings.set(SHARDING, shardingAfter(state, drafted, change));
    const { touched, value } = addVersion(state, { createdAt: at, ...content }, applied.replicaSets);
    return done(isRemovalDrafted ? touched : [recordSet("shardings", SHARDING), ...touched], value);
  },
);

export const shardingChangeRules = { "sharding.change": changeSharding };
