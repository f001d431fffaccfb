import { Type, type Static } from "typebox";

import { canonicalJson } from "#shared/lib/canonical-json.ts";
import {
  BUCKETS_DEFAULT,
  RebalancerOptions,
  rebalancerOptionsIn,
  ShardWeight,
} from "#shared/model/sharding.ts";
import { APPLICATION_CHARS_MAX, BUCKETS_MAX, NODES_MAX } from "#shared/registry/limits.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { shardsOf } from "#shared/registry/queries/sharding.ts";
import type { Configuration } from "#shared/registry/records/database-config.ts";
import { InitialBuckets, type Sharding } from "#shared/registry/records/sharding.ts";
import { Count, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { rule } from "./define-command.ts";
import { done, recordSet, refuse, type Touched } from "./result-types.ts";

/** Key of the single sharding record. */
export const SHARDING = "default";

const Weights = Type.Array(Type.Object({ uuid: Uuid, weight: ShardWeight }), { maxItems: NODES_MAX });

export const ShardingSettings = {
  bucket_count: Type.Optional(Type.Integer({ minimum: 1, maximum: BUCKETS_MAX })),
  /** Confirms that data sharded with a different bucket count has been deleted. */
  force: Type.Optional(Type.Boolean()),
  rebalancer: Type.Optional(RebalancerOptions),
  /** An empty text removes the application. */
  application: Type.Optional(Type.String({ maxLength: APPLICATION_CHARS_MAX })),
};

/** Null resets a rebalancer option. */
type ShardingChange = Omit<Static<Type.TObject<typeof ShardingSettings>>, "rebalancer"> & {
  readonly rebalancer?: Readonly<Record<string, unknown>>;
};

export function shardingAfter(
  state: RegistryState,
  existing: Sharding | undefined,
  change: ShardingChange,
): Sharding {
  const { force = false, application = existing?.application ?? "" } = change;
  const appliedBuckets = appliedConfiguration(state)?.buckets;
  const bucketCount = change.bucket_count ?? existing?.bucketCount ?? appliedBuckets ?? BUCKETS_DEFAULT;
  const replaces =
    (force && appliedBuckets !== bucketCount ? appliedBuckets : undefined) ??
    (existing?.bucketCount === bucketCount ? existing.replaces : undefined);
  const options = Object.entries({ ...existing?.rebalancer, ...change.rebalancer });
  const rebalancer = rebalancerOptionsIn(Object.fromEntries(options.filter(([, value]) => value !== null)));
  return {
    name: SHARDING,
    bucketCount,
    ...(replaces !== undefined && { replaces }),
    ...(Object.keys(rebalancer).length > 0 && { rebalancer }),
    ...(application !== "" && { application }),
  };
}

/** Stages sharding. An absent field keeps its value. */
const setSharding = rule(
  {
    ...ShardingSettings,
    weights: Type.Optional(Weights),
  },
  (state, command) => {
    const existing = state.shardings.get(SHARDING);
    const { weights = [] } = command;
    const unknown = weights.find(({ uuid }) => !state.replicaSets.has(uuid));
    if (unknown !== undefined) return refuse("replicaset_not_found", { replicaset: unknown.uuid });
    const sharding = shardingAfter(state, existing, command);
    const touched = weights.map(({ uuid, weight }) => {
      const set = state.replicaSets.get(uuid);
      if (set !== undefined) state.replicaSets.set(uuid, { ...set, weight });
      return recordSet("replicaSets", uuid);
    });
    if (canonicalJson(sharding) === canonicalJson(existing)) return done(touched);
    state.shardings.set(SHARDING, sharding);
    return done([...touched, recordSet("shardings", SHARDING)]);
  },
);

/**
 * Records which shard creates which buckets; with no ranges, that the buckets exist already. Only the first such
 * command counts, and only if the configuration `version` that it was planned for is still applied.
 */
const bootstrap = rule(
  { version: Count, ranges: Type.Array(InitialBuckets, { maxItems: NODES_MAX }) },
  (state, { version, ranges }) => {
    const { cluster } = state;
    if (cluster === null) return refuse("not_in_cluster", {});
    if (cluster.bucketBootstrap !== undefined || appliedConfiguration(state)?.version !== version)
      return done([]);
    const pending = ranges.map(({ replicaset, first, last }) => ({ replicaset, first, last }));
    state.cluster = { ...cluster, bucketBootstrap: { pending } };
    return done([recordSet("cluster", "")]);
  },
);

/** Records that a shard has its initial buckets. It never creates them again, even if it loses its data. */
const bootstrapped = rule({ replicaset: Uuid }, (state, { replicaset }) => {
  const { cluster } = state;
  if (cluster?.bucketBootstrap === undefined) return done([]);
  const pending = cluster.bucketBootstrap.pending.filter((one) => one.replicaset !== replicaset);
  state.cluster = { ...cluster, bucketBootstrap: { pending } };
  return done([recordSet("cluster", "")]);
});

/** Forgets the bootstrap if the next configuration starts over: with none of the shards, or another bucket count. */
export function resetBootstrap(state: RegistryState, next: Configuration): Touched[] {
  if (state.cluster?.bucketBootstrap === undefined) return [];
  const shards = new Set(shardsOf(state).map(({ uuid }) => uuid));
  const hasSameCount = next.shardings[0]?.bucketCount === appliedConfiguration(state)?.buckets;
  if (hasSameCount && shardsOf(state, next).some(({ uuid }) => shards.has(uuid))) return [];
  const { bucketBootstrap: _, ...cluster } = state.cluster;
  state.cluster = cluster;
  return [recordSet("cluster", "")];
}

export const shardingRules = {
  "sharding.set": setSharding,
  "sharding.bootstrap": bootstrap,
  "sharding.bootstrapped": bootstrapped,
};
