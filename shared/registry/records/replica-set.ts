import { Type, type Static } from "typebox";

import { Count, Id } from "./shared-field-schemas.ts";
import { ShardingRole, ShardWeight } from "#shared/model/sharding.ts";
import { BackupInterval } from "#shared/model/instance-backups.ts";

/** The fewest replicas with which a `safe` database accepts writes after the loss of any one. */
export const REPLICAS_DEFAULT = 3;

/** Registered nodes that hold the same data; one is the primary. A node is in at most one set. */
export const ReplicaSet = Type.Object({
  uuid: Id,
  /** The replica set's ID for Redis Enterprise API clients; never reused. Absent in versions that 0.2.0 applied. */
  uid: Type.Optional(Count),
  /** The configured primary, which must be an enabled node of the set. */
  master: Id,
  /** The replica set's members, in the given order. A member that is `off` neither replicates nor serves. */
  nodes: Type.Array(Type.Object({ uuid: Id, off: Type.Boolean() }), { minItems: 1 }),
  /**
   * Durability mode. `safe` acknowledges a write once enough replicas have it to survive a failover. `fast` acknowledges
   * immediately. Absent means that the set is `fast` without a choice: see `awaitsSafe`.
   */
  promise: Type.Optional(Type.Enum(["fast", "safe"])),
  /** The replica set's unique name for applications. If absent, they use its UUID. */
  name: Type.Optional(Id),
  /** Number of set members that the cluster maintains automatically; absent if the operator manages them. */
  copies: Type.Optional(Count),
  /** Set while the set has fewer replicas than this only because the cluster had too few hosts. */
  growsTo: Type.Optional(Count),
  /** Port on every host that proxies to the current primary, if any. Unique among replica sets. */
  port: Type.Optional(Count),
  /** Set if muster chose `port`, which then listens only at the cluster address and loopback by default. */
  isPortPrivate: Type.Optional(Type.Literal(true)),
  /** Port on every host that proxies to a read-only replica, if any. */
  readPort: Type.Optional(Count),
  /** If set, the replicas use only TLS. With `optional`, the proxy ports also accept plaintext clients. */
  tls: Type.Optional(Type.Enum(["optional", "required"])),
  /** `HOST:PORT` of an external Redis that all replicas follow. The set has no primary until its cut-over. */
  source: Type.Optional(Id),
  /** For the default, see `shardingRoleOf`. */
  sharding: Type.Optional(ShardingRole),
  weight: Type.Optional(ShardWeight),
  /** Hours between backups, instead of the hosts' `database.backup_interval_h`. 0 means that the set needs none. */
  backupIntervalH: Type.Optional(BackupInterval),
});
export type ReplicaSet = Readonly<Static<typeof ReplicaSet>>;
