import { Type, type Static } from "typebox";

import { whyNoTls, type SetSpec } from "#shared/databases/plans/provision-replica-set.ts";
import { usedPorts, SET_PORTS } from "#shared/databases/plans/port-allocation.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { PASSWORD_CHARS_MAX } from "#shared/lib/limits.ts";
import { SET_NAME, SET_UID_MAX } from "#shared/registry/limits.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import { toRedisOptions, STORAGE_REQUEST_FIELDS } from "./database-persistence.ts";
import { type NotAcceptableCode, RedisApiError, NotAcceptable } from "./errors.ts";
import { isClaimed } from "#shared/registry/queries/database-claims.ts";

/** `replication` means a primary and one replica. The cluster decides failover, so no third node is needed. */
const REPLICATED_NODE_COUNT = 2;
/** The Redis user for clients that send no user name. */
export const DEFAULT_USER = "default";
/** Memory that Redis itself needs before it can accept a write. */
const NODE_BYTES_MIN = 8 * 2 ** 20;
/** Redis Enterprise's default eviction policy. */
const EVICTION_DEFAULT = "volatile-lru";
const TEXT_CHARS_MAX = 4096;
const LIST_MAX = 1024;

const Text = Type.String({ maxLength: TEXT_CHARS_MAX });
const Flag = Type.Boolean();
const Objects = Type.Array(Type.Unknown(), { maxItems: LIST_MAX });

const SUPPORTED_FIELDS = {
  name: Text,
  type: Type.Enum(["redis", "memcached"]),
  /** Total memory limit of the primary and replicas, in bytes; 0 for no limit. */
  memory_size: Type.Integer({ minimum: 0 }),
  /** The database's port; 0 selects a free one. */
  port: Type.Integer({ minimum: 0, maximum: 65_535 }),
  replication: Flag,
  shards_count: Type.Integer({ minimum: 1 }),
  authentication_redis_pass: Type.String({ maxLength: PASSWORD_CHARS_MAX }),
  rack_aware: Flag,
  tls_mode: Text,
  ...STORAGE_REQUEST_FIELDS,
};

/** Fields that are rejected if their value enables an unsupported feature. */
const UNSUPPORTED_FIELDS = {
  module_list: Objects,
  oss_cluster: Flag,
  roles_permissions: Objects,
  default_user: Flag,
  crdt: Flag,
  bigstore: Flag,
  replica_sources: Objects,
  sync_sources: Objects,
  ssl: Flag,
  enforce_client_authentication: Text,
  authentication_ssl_client_certs: Objects,
  data_internode_encryption: Flag,
  disabled_commands: Text,
  use_nodes: Objects,
  avoid_nodes: Objects,
  backup: Flag,
};

/** A database request body. Unknown fields are ignored. */
export const BdbBody = Type.Partial(
  Type.Object({
    uid: Type.Integer({ minimum: 1, maximum: SET_UID_MAX }),
    ...SUPPORTED_FIELDS,
    ...UNSUPPORTED_FIELDS,
  }),
);
export type BdbBody = Static<typeof BdbBody>;

export function rejectUnsupportedFeatures(body: BdbBody): void {
  const hasAny = (list: readonly unknown[] = []): boolean => list.length > 0;
  const refusal = (code: NotAcceptableCode, field: keyof BdbBody, rule: string) =>
    new NotAcceptable(code, { field, rule });
  if (body.type === "memcached") throw refusal("type_not_supported", "type", "must be redis");
  if (hasAny(body.module_list))
    throw refusal("missing_module", "module_list", "must be empty: modules are not supported");
  if ((body.shards_count ?? 1) > 1)
    throw refusal("invalid_sharding", "shards_count", "must be 1: each replica holds the whole database");
  if (body.oss_cluster === true)
    throw refusal(
      "invalid_oss_cluster_configuration",
      "oss_cluster",
      "must be false: a database has only one shard",
    );
  if (hasAny(body.roles_permissions))
    throw refusal(
      "redis_acl_unsupported",
      "roles_permissions",
      "must be empty: set the password with authentication_redis_pass, and add logins with `muster databases logins add`",
    );
  if (body.default_user === false)
    throw refusal(
      "redis_acl_unsupported",
      "default_user",
      "must be true: clients log in as the default user",
    );
  if (body.crdt === true)
    throw refusal("crdt_not_supported", "crdt", "must be false: a database belongs to one cluster");
  if (body.bigstore === true)
    throw refusal("bigstore_not_supported", "bigstore", "must be false: all data is held in memory");
  for (const field of ["replica_sources", "sync_sources"] as const)
    if (hasAny(body[field]))
      throw refusal(
        "replica_of_not_supported",
        field,
        "must be empty: syncing from another database is not supported; use `muster databases create --from redis://HOST:PORT`",
      );
  if (body.ssl === true) throw refusal("tls_not_supported", "ssl", "must be false: set tls_mode instead");
  if (!["enabled", "disabled", ""].includes(body.tls_mode ?? ""))
    throw refusal("tls_not_supported", "tls_mode", "must be enabled or disabled");
  const isSecure = body.tls_mode === "enabled";
  if (
    isSecure &&
    (body.enforce_client_authentication === "enabled" || hasAny(body.authentication_ssl_client_certs))
  )
    throw refusal(
      "tls_not_supported",
      "enforce_client_authentication",
      "must be disabled: clients log in with a password",
    );
  if (body.data_internode_encryption === true && !isSecure)
    throw refusal(
      "tls_not_supported",
      "data_internode_encryption",
      "needs tls_mode enabled, which encrypts replication too",
    );
  if ((body.disabled_commands ?? "") !== "")
    throw refusal(
      "setting_not_supported",
      "disabled_commands",
      "must be empty: clients can run all commands except administrative ones",
    );
  if (hasAny(body.use_nodes))
    throw refusal("setting_not_supported", "use_nodes", "must be empty: the cluster chooses the nodes");
  if (hasAny(body.avoid_nodes))
    throw refusal(
      "setting_not_supported",
      "avoid_nodes",
      "must be empty: the cluster chooses the nodes; drain a node to exclude it",
    );
  if (body.backup === true)
    throw refusal(
      "setting_not_supported",
      "backup",
      "must be false: backups are scheduled for all databases by the agent setting database.backup_interval_h",
    );
}

/** Builds the replica set spec, without uid and login. Throws `NotAcceptable` or `RedisApiError`. */
export function setSpecOf(state: Readonly<RegistryState>, body: BdbBody): SetSpec {
  rejectUnsupportedFeatures(body);
  const { name = "", memory_size, port = 0, rack_aware: rackAware = false } = body;
  if (name === "") throw new NotAcceptable("missing_db_name", { field: "name", rule: "is required" });
  if (memory_size === undefined)
    throw new NotAcceptable("missing_memory_size", { field: "memory_size", rule: "is required, in bytes" });
  requireName(state, name);
  if (body.tls_mode === "enabled") requireTls(state);
  const nodeCount = nodeCountOf(body);
  requirePort(state, port);
  if (rackAware) requireRacks(state, nodeCount);
  return {
    replicaset: crypto.randomUUID(),
    name,
    engine: "redis",
    promise: "fast",
    fast_by_choice: true,
    memory: memoryPerNode(memory_size, nodeCount),
    port: port === 0 ? null : port,
    cfg: toRedisOptions({ eviction_policy: EVICTION_DEFAULT, ...body }),
    copies: Array.from({ length: nodeCount }, () => crypto.randomUUID()),
    ...(body.tls_mode === "enabled" && { tls: "required" }),
    ...(rackAware ? { apart: rackAware } : {}),
  };
}

export function requireTls(state: Readonly<RegistryState>): void {
  const rule = whyNoTls(state, "redis");
  if (rule !== null)
    throw new NotAcceptable("tls_not_supported", { field: "tls_mode", rule: `must be disabled: ${rule}` });
}

export function nodeCountOf({ replication = false }: Pick<BdbBody, "replication">): number {
  return replication ? REPLICATED_NODE_COUNT : 1;
}

export function requireName(state: Readonly<RegistryState>, name: string, own = ""): void {
  if (!new RegExp(SET_NAME).test(name)) {
    const rule =
      "must be at most 63 characters, contain only letters, digits and .-_ and begin with a letter or digit";
    throw new AppError("bad_request", { field: "name", rule });
  }
  const isBeingCreated = liveJobs(state).some(
    ({ ops: [op] }) => op?.name === "CREATE_DATABASE" && op.params["name"] === name,
  );
  if (isBeingCreated || isClaimed(state, name, own))
    throw new RedisApiError("db_name_exists", "bad_request", {
      field: "name",
      rule: "is already used by another database",
    });
}

export function requirePort(state: Readonly<RegistryState>, port: number, own?: number): void {
  if (port === 0 || port === own) return;
  const { first, last } = SET_PORTS;
  const wrong = (rule: string) => new NotAcceptable("port_unavailable", { field: "port", rule });
  if (port < first || port > last) throw wrong(`must be from ${first} to ${last}, or 0 to pick a free port`);
  if (usedPorts(state).has(port)) throw wrong("is in use");
}

export function requireRacks({ cluster }: Readonly<RegistryState>, nodeCount: number): void {
  const wrong = (code: NotAcceptableCode, rule: string) =>
    new NotAcceptable(code, { field: "rack_aware", rule });
  if (cluster?.rackAware !== true)
    throw wrong("not_rack_aware", "must be false: the cluster is not rack-aware");
  if (nodeCount < 2)
    throw wrong("rack_awareness_violation", "requires replication: a single replica cannot span racks");
}

/** Divides the total memory limit among the nodes. Returns null for no limit. */
export function memoryPerNode(bytes: number, nodeCount: number): number | null {
  if (bytes === 0) return null;
  const each = Math.floor(bytes / nodeCount);
  if (each >= NODE_BYTES_MIN) return each;
  const rule = `must be at least ${NODE_BYTES_MIN * nodeCount} bytes in total for ${nodeCount} replicas; ${bytes} was requested`;
  if (nodeCount === 1)
    throw new AppError("bad_request", {
      field: "memory_size",
      rule: `must be at least ${NODE_BYTES_MIN} bytes; ${bytes} was requested`,
    });
  throw new NotAcceptable("replication_size_violation", { field: "memory_size", rule });
}
