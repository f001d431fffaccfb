import { Type, type Static } from "typebox";

/** vshard's default bucket count. */
export const BUCKETS_DEFAULT = 3000;

/** What a replica set does in the sharded cluster: store buckets, route requests on all its replicas, or neither. */
export const ShardingRole = Type.Enum(["shard", "router", "none"]);
export type ShardingRole = Static<typeof ShardingRole>;

/** A shard's share of the buckets, relative to the other shards. A weight of 0 drains it. */
export const ShardWeight = Type.Number({ minimum: 0, maximum: 1_000_000 });

/** The fields with which a request sets a replica set's part in sharding. */
export const ShardingFields = {
  sharding: Type.Optional(ShardingRole),
  weight: Type.Optional(ShardWeight),
};
type ShardingFields = Static<Type.TObject<typeof ShardingFields>>;

/** Copies those of the `ShardingFields` that are set. */
export function shardingFieldsIn({ sharding, weight }: ShardingFields): ShardingFields {
  return { ...(sharding !== undefined && { sharding }), ...(weight !== undefined && { weight }) };
}

/** The options of vshard's rebalancer, under vshard's names. An absent option has vshard's default. */
export const RebalancerOptions = Type.Object({
  rebalancer_disbalance_threshold: Type.Optional(Type.Number({ minimum: 0 })),
  rebalancer_max_receiving: Type.Optional(Type.Integer({ minimum: 1 })),
  rebalancer_max_sending: Type.Optional(Type.Integer({ minimum: 1, maximum: 15 })),
  rebalancer_bucket_send_timeout: Type.Optional(Type.Number({ exclusiveMinimum: 0 })),
  rebalancer_mode: Type.Optional(Type.Enum(["auto", "manual", "off"])),
});
export type RebalancerOptions = Readonly<Static<typeof RebalancerOptions>>;

/** Copies the rebalancer's options out of an object that has other fields too. */
export function rebalancerOptionsIn(fields: RebalancerOptions): RebalancerOptions {
  return Object.fromEntries(
    Object.entries(fields).filter(([name]) => Object.hasOwn(RebalancerOptions.properties, name)),
  );
}

const Count = Type.Integer({ minimum: 0 });
const Text = Type.String({ maxLength: 512 });

/** Consecutive bucket ids, including both ends. */
export const BucketRange = Type.Object({ first: Count, last: Count });
export type BucketRange = Readonly<Static<typeof BucketRange>>;

/** A storage's buckets by state. `active` includes `pinned`; `garbage` has moved away and awaits deletion. */
export const BucketCounts = Type.Object({
  active: Count,
  pinned: Count,
  sending: Count,
  receiving: Count,
  garbage: Count,
});
export type BucketCounts = Readonly<Static<typeof BucketCounts>>;

/** The buckets as a router sees them, from `vshard.router.info()`. */
export const RoutedBuckets = Type.Object({
  available_rw: Count,
  available_ro: Count,
  unreachable: Count,
  unknown: Count,
});

export const VshardAlert = Type.Object({ code: Text, text: Text });

/** What a Tarantool reports about vshard. The limits are those of sharding-report.lua. */
export const ShardingReport = Type.Object({
  /** Present if the data has vshard's `_bucket` space, even while vshard is not loaded. */
  buckets: Type.Optional(
    Type.Object({
      counts: BucketCounts,
      /** The active buckets, in order. Absent if they are too scattered to list. */
      ranges: Type.Optional(Type.Array(BucketRange, { maxItems: 1500 })),
      /** For how long no bucket has changed its state. */
      quietS: Type.Number(),
    }),
  ),
  /** Present while vshard runs as a storage. */
  storage: Type.Optional(
    Type.Object({
      /** Names of the sharded spaces. */
      spaces: Type.Array(Text, { maxItems: 500 }),
      hasData: Type.Boolean(),
      /** Whether the application's schema hook has completed in this process. Absent if there is no hook. */
      schema: Type.Optional(Type.Enum(["pending", "done"])),
    }),
  ),
  /** Present while vshard runs as a router. */
  router: Type.Optional(RoutedBuckets),
  alerts: Type.Array(VshardAlert, { maxItems: 16 }),
});
export type ShardingReport = Readonly<Static<typeof ShardingReport>>;
