import { Type, type Static } from "typebox";

import { Nullable } from "./nullable.ts";
import { BucketCounts, RoutedBuckets, VshardAlert } from "./sharding.ts";

const Node = { uuid: Type.String(), name: Type.String(), hostname: Type.String() };
const Problem = Nullable(Type.String());

const ShardStatus = Type.Object({
  uuid: Type.String(),
  name: Type.String(),
  weight: Type.Number(),
  target: Type.Integer({ description: "The shard's share of the buckets, by its weight." }),
  /** Null unless the shard's primary reports them. */
  buckets: Nullable(BucketCounts),
  quiet_s: Nullable(Type.Number({ description: "For how long none of its buckets has changed state." })),
  problem: Problem,
});

/** The applied sharding, as vshard reports it. */
export const ShardingStatus = Type.Object({
  bucket_count: Type.Integer(),
  uses_vshard: Type.Boolean({
    description: "False if no node is known or required to run vshard. Its absence is then no problem.",
  }),
  rebalances: Type.Boolean({ description: "Whether `rebalancer_mode` lets buckets move." }),
  bootstrapped: Type.Boolean(),
  bootstrap_obstacle: Nullable(Type.String({ description: "Why muster does not create the buckets." })),
  doubled: Nullable(Type.Integer({ description: "Buckets on several shards. Unknown while buckets move." })),
  missing: Nullable(
    Type.Integer({ description: "Buckets on no shard. Unknown while buckets move or a shard is silent." }),
  ),
  shards: Type.Array(ShardStatus),
  routers: Type.Array(Type.Object({ ...Node, buckets: Nullable(RoutedBuckets), problem: Problem })),
  /** vshard's alerts, each with the node that raises it. */
  alerts: Type.Array(Type.Object({ ...Node, ...VshardAlert.properties })),
});
export type ShardingStatus = Readonly<Static<typeof ShardingStatus>>;
