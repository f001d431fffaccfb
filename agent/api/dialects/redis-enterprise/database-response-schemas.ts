import { Type, type Static } from "typebox";

import { STORAGE_FIELDS } from "./database-persistence.ts";

export const BdbSettings = Type.Object({
  uid: Type.Integer(),
  name: Type.String(),
  /** Total memory limit of the primary and replicas, in bytes; 0 for no limit. */
  memory_size: Type.Integer(),
  /** The database's port; 0 until one is assigned. */
  port: Type.Integer(),
  replication: Type.Boolean(),
  rack_aware: Type.Boolean(),
  data_persistence: STORAGE_FIELDS.data_persistence,
  aof_policy: Type.Optional(STORAGE_FIELDS.aof_policy),
  snapshot_policy: Type.Optional(STORAGE_FIELDS.snapshot_policy),
  eviction_policy: STORAGE_FIELDS.eviction_policy,
  tls_mode: Type.Optional(Type.Enum(["disabled", "enabled"])),
});
export type BdbSettings = Readonly<Static<typeof BdbSettings>>;

const Endpoint = Type.Object({
  uid: Type.String(),
  /** The endpoint's DNS name holds an address, so that clients need no DNS. */
  dns_name: Type.String(),
  addr: Type.Array(Type.String()),
  port: Type.Integer(),
});

/** The fields of Redis Enterprise's database object that apply to Muster. */
export const BdbView = Type.Object({
  ...BdbSettings.properties,
  type: Type.Literal("redis"),
  status: Type.Enum([
    "pending",
    "active",
    "active-change-pending",
    "import-pending",
    "delete-pending",
    "creation-failed",
  ]),
  /** The id of the running action, or of the one that this request started. */
  action_uid: Type.Optional(Type.String()),
  endpoints: Type.Array(Endpoint),
  shards_count: Type.Literal(1),
  shard_list: Type.Array(Type.Integer()),
  module_list: Type.Array(Type.Unknown()),
  sharding: Type.Literal(false),
  oss_cluster: Type.Literal(false),
  crdt: Type.Literal(false),
  bigstore: Type.Literal(false),
  import_status: Type.Enum(["idle", "importing", "succeeded", "failed"]),
  import_progress: Type.Number(),
  import_failure_reason: Type.Optional(Type.String()),
  export_status: Type.Enum(["idle", "exporting", "succeeded", "failed"]),
  export_progress: Type.Number(),
  export_failure_reason: Type.Optional(Type.String()),
});
export type BdbView = Static<typeof BdbView>;

/** Constant values for features that Muster's databases lack. */
export const FIXED_BDB_FIELDS = {
  type: "redis",
  shards_count: 1,
  shard_list: [],
  module_list: [],
  sharding: false,
  oss_cluster: false,
  crdt: false,
  bigstore: false,
} satisfies Partial<BdbView>;
