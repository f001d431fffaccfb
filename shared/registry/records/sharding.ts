import { Type, type Static } from "typebox";

import { Count, Id } from "./shared-field-schemas.ts";
import { BucketRange, RebalancerOptions } from "#shared/model/sharding.ts";

/** How data is sharded across replica sets. A single record exists once sharding is enabled. */
export const Sharding = Type.Object({
  name: Id,
  bucketCount: Count,
  /** The previous bucket count, set to confirm that its data was deleted. Required to change the count. */
  replaces: Type.Optional(Count),
  rebalancer: Type.Optional(RebalancerOptions),
  /** Lua source that all storages and routers run. */
  application: Type.Optional(Type.String()),
});
export type Sharding = Readonly<Static<typeof Sharding>>;

/** The buckets that a shard creates in the bootstrap. */
export const InitialBuckets = Type.Object({ replicaset: Id, ...BucketRange.properties });
export type InitialBuckets = Readonly<Static<typeof InitialBuckets>>;
