import { Type, type Static } from "typebox";

import type { Admission } from "#shared/databases/sharding/shard-admission.ts";
import type { NodeSharding } from "#shared/databases/sharding/vshard-config.ts";
import type { DesiredEngineState } from "./engine-interface.ts";

export interface ShardingRequest extends NodeSharding, Partial<Omit<Admission, "command">> {
  /** The shard's initial buckets are not confirmed yet, so none may move. */
  readonly isBootstrapping?: boolean;
}

export const ShardingOutcome = Type.Object({
  /** The application's first run has not completed, or the database has not joined its shard yet. */
  is_starting: Type.Optional(Type.Boolean()),
  has_vshard: Type.Optional(Type.Boolean()),
  /** Whether the storage can act as vshard's master. */
  is_master: Type.Optional(Type.Boolean()),
  /** The buckets that the request names exist, and would survive a failover. */
  has_created: Type.Optional(Type.Boolean()),
  /** What is wrong with the application, its schema hook or the bootstrap. */
  problem: Type.Optional(Type.String()),
});
export type ShardingOutcome = Static<typeof ShardingOutcome>;

/** The operations of an engine that has sharding. Both are idempotent, and throw `CfgRefused`. */
export interface ShardingDriver {
  /** Configures vshard or, without it, calls the application's `muster_apply`. Slow work goes on in the background. */
  shard(request: ShardingRequest): Promise<ShardingOutcome>;
  /** Configures a router that is in no replica set, unless its application has done so. */
  configureRouter(desired: DesiredEngineState): Promise<void>;
}
