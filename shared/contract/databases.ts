import { Type } from "typebox";

import { REPLICA_SET_NODES_MAX, SET_NAME } from "#shared/registry/limits.ts";
import { Locale } from "#shared/model/locales.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { DatabasePassword, LoginName, LoginRole } from "#shared/model/database-logins.ts";
import { Sha256 } from "#shared/model/images.ts";
import { ShardingFields } from "#shared/model/sharding.ts";
import { SyncStatus } from "#shared/model/sync-status.ts";
import { BackupStanding } from "#shared/model/stored-backups.ts";
import { BackupInterval } from "#shared/model/instance-backups.ts";
import { Extensions, MajorVersion } from "#shared/model/storage-fields.ts";

export { traitsOf } from "#shared/model/engine-kinds.ts";
export type { ShardingStatus } from "#shared/model/sharding-status.ts";
export { DatabasePassword, LoginRole };

/** Response to an asynchronous request; follow its progress with GET jobs/{id}. */
export const StartedJob = Type.Object({
  job: Type.Integer(),
  /** Doubts about the backup that the job restores. */
  warnings: Type.Optional(Type.Array(Type.String())),
});

export type StartedJob = Type.Static<typeof StartedJob>;

/** Replica sets whose backups are too old, missing or failing. */
const OverdueBackupSets = Type.Array(
  Type.Object({
    replicaset: Type.String(),
    name: Type.Optional(Type.String()),
    /** Names of the replica set's nodes. */
    nodes: Type.Array(Type.String()),
    newest_ms: Nullable(Type.Number()),
    error: Nullable(Type.String()),
  }),
);
export type OverdueBackupSet = Type.Static<typeof OverdueBackupSets>[number];

/** GET databases: all databases that hosts declare, ordered by host. */
export const DatabaseList = Type.Object({
  /** Set while sharding is on. */
  sharded: Type.Optional(Type.Literal(true)),
  databases: Type.Array(
    Type.Object({
      uuid: Type.String(),
      name: Type.String(),
      host: Type.String(),
      engine: Type.String(),
      /** The database's replica set; null if it is in none. */
      replicaset: Nullable(Type.String()),
      /** The replica set's name; null if it is unnamed. */
      called: Type.Optional(Nullable(Type.String())),
      /** `version`, `takes_writes` and `data_bytes` are null while the database is unresponsive. */
      version: Nullable(Type.String()),
      takes_writes: Nullable(Type.Boolean()),
      data_bytes: Nullable(Type.Number()),
      /** Why the database is not in its desired state. */
      error: Nullable(Type.String()),
      /** A problem that does not stop the database from serving. */
      warning: Nullable(Type.String()),
    }),
  ),
  late: OverdueBackupSets,
});
export type DatabaseList = Type.Static<typeof DatabaseList>;

/** GET databases/backups: the database backups, newest first. */
export const BackupList = Type.Object({
  backups: Type.Array(
    Type.Object({
      id: Type.String(),
      replicaset: Type.String(),
      /** The replica set's name; null if it is unnamed or deleted. */
      called: Type.Optional(Nullable(Type.String())),
      engine: Type.String(),
      engine_version: Type.String(),
      /** The node that the backup was taken from. */
      node: Type.String(),
      host: Type.String(),
      at_ms: Type.Integer(),
      /** For a continuous archive: every moment from `at_ms` to this one can be restored. */
      until_ms: Type.Optional(Type.Integer()),
      position: Type.String(),
      bytes: Type.Integer(),
      sha256: Type.String(),
      checked: Type.String(),
      /** A host that can access the backup. */
      found_at: Type.String(),
      ...BackupStanding,
    }),
  ),
  late: OverdueBackupSets,
  /** Hosts that did not report their backups, so the list may be incomplete. */
  not_reached: Type.Array(Type.String()),
});
export type BackupList = Type.Static<typeof BackupList>;

const Moment = Type.Union([Type.Integer({ minimum: 0, maximum: 2 ** 45 }), Type.Literal("latest")], {
  description:
    "For PostgreSQL: the moment to restore, in epoch milliseconds. Default: a backup's own time, or a database's latest.",
});

const ReplicaCount = Type.Integer({
  minimum: 1,
  maximum: REPLICA_SET_NODES_MAX,
  description: "Number of replicas, including the primary.",
});
const Durability = Type.Enum(["fast", "safe"], { description: "Durability mode." });

const Options = Type.Record(Type.String({ minLength: 1, maxLength: 256 }), Type.Unknown());
const Tls = Type.Enum(["off", "optional", "required"], {
  description:
    "TLS for Redis or PostgreSQL. With `optional`, the port also accepts plaintext clients. Since 0.4.0.",
});
const DiskMib = Type.Integer({
  minimum: 1,
  maximum: 2 ** 32,
  description: "PostgreSQL only: the disk space that each replica reserves, in MiB. Since 0.6.0.",
});
const ExtensionList = Type.Array(Extensions.items, {
  ...Extensions,
  description: "PostgreSQL only: all the extensions to create. Since 0.6.0.",
});
const UPLOADED =
  "The checksum of an RDB or pg_dump file that was uploaded with `PUT /image-files/{checksum}`. Since 0.4.0.";
const UploadedDump = Type.String({ ...Sha256, description: UPLOADED });

/** POST databases: creates a replica set, for which the cluster chooses the hosts. */
export const NewDatabase = Type.Object({
  name: Type.String({ pattern: SET_NAME }),
  engine: Type.Optional(Type.String({ minLength: 1, maxLength: 64 })),
  /** Defaults to 3. In a smaller cluster, the database starts with one replica per host, and grows later. */
  replicas: Type.Optional(ReplicaCount),
  /** Memory for the new database's data, in MiB. */
  memory_mb: Type.Optional(Type.Integer({ minimum: 1, maximum: 2 ** 32 })),
  disk_mb: Type.Optional(DiskMib),
  extensions: Type.Optional(ExtensionList),
  version: Type.Optional(
    Type.Integer({ ...MajorVersion, description: "PostgreSQL only: the major version. Since 0.6.0." }),
  ),
  locale: Type.Optional(
    Type.String({
      ...Locale,
      description: "PostgreSQL only: the order of text, such as en_US.UTF-8. Since 0.7.0.",
    }),
  ),
  durability: Type.Optional(Durability),
  /** Proxy port on every host. Defaults to a free port. */
  port: Type.Optional(Type.Integer({ minimum: 1024, maximum: 65_535 })),
  from: Type.Optional(
    Type.String({
      minLength: 1,
      maxLength: 512,
      description:
        "A backup ID, a database's name for its latest backup, the `redis://` URL of a Redis to follow, or the `postgresql://` URL of a database to copy.",
    }),
  ),
  from_password: Type.Optional(
    Type.String({ maxLength: 512, description: "The password for the URL in `from`." }),
  ),
  from_file: Type.Optional(UploadedDump),
  at: Type.Optional(Moment),
  options: Type.Optional(Options),
  ...ShardingFields,
  tls: Type.Optional(Tls),
  /** The application's password. By default, one is generated. */
  password: Type.Optional(DatabasePassword),
});

/** Body of POST databases/sets/{name}/logins. By default, a password is generated. */
export const NewLogin = Type.Object({
  name: LoginName,
  role: LoginRole,
  password: Type.Optional(DatabasePassword),
});

/** Body of POST databases/sets/{name}/logins/{login}/rotate. By default, a password is generated. */
export const RotationRequest = Type.Object({
  password: Type.Optional(DatabasePassword),
  grace_s: Type.Integer({
    minimum: 0,
    maximum: 90 * 86_400,
    description: "How long the former password works.",
  }),
});

/** Body of POST databases/sets/{name}/cutover. */
export const CutoverRequest = Type.Union([
  Type.Null(),
  Type.Object({
    /** Does not wait for the source's last writes, which are then lost. */
    force: Type.Optional(Type.Literal(true)),
  }),
]);

/** Body of POST databases/sets/{name}/scale, which sets the number of members in a replica set. */
export const ScaleRequest = Type.Object({ replicas: ReplicaCount });

/** Body of POST databases/sets/{name}/switch, which makes a replica the primary. */
export const SwitchoverRequest = Type.Union([
  Type.Null(),
  Type.Object({
    /** Host of the replica to promote. Defaults to the best candidate. */
    to: Type.Optional(Type.String({ minLength: 1, maxLength: 512 })),
    /** If there is no primary, promotes the replica as it is; writes that it lacks are lost. */
    force: Type.Optional(Type.Literal(true)),
  }),
]);

/** Body of POST databases/sets/{name}/upgrade, which restarts a replica set on the installed engine version. */
export const UpgradeRequest = Type.Union([
  Type.Null(),
  Type.Object({
    /** Also restarts set members that already run the newest version. */
    restart: Type.Optional(Type.Literal(true)),
  }),
]);

/** PATCH databases/sets/{name}: omitted fields are unchanged. */
export const DatabaseChange = Type.Object({
  name: Type.Optional(Type.String({ pattern: SET_NAME })),
  durability: Type.Optional(Durability),
  replicas: Type.Optional(ReplicaCount),
  /** Port on every host that proxies to the primary. */
  port: Type.Optional(Type.Integer({ minimum: 1024, maximum: 65_535 })),
  /** Port on every host that proxies to a read-only replica; null for none. */
  read_port: Type.Optional(Nullable(Type.Integer({ minimum: 1024, maximum: 65_535 }))),
  /** Memory for each set member's data, in MiB; null leaves it to the engine. */
  memory_mb: Type.Optional(Nullable(Type.Integer({ minimum: 1, maximum: 2 ** 32 }))),
  /** Null restores the default. */
  disk_mb: Type.Optional(Nullable(DiskMib)),
  extensions: Type.Optional(ExtensionList),
  /** Engine options by name; a null value restores the engine's default. */
  options: Type.Optional(Options),
  tls: Type.Optional(Tls),
  ...ShardingFields,
  /** Hours between backups: 0 if the database needs none, null for the setting `database.backup_interval_h`. */
  backup_interval_h: Type.Optional(Nullable(BackupInterval)),
  accept_collation: Type.Optional(
    Type.Literal(true, {
      description:
        "Records that a PostgreSQL's indexes suit the collation that its hosts now have. Since 0.6.0.",
    }),
  ),
  direct_writes: Type.Optional(
    Type.Literal(false, {
      description: "Has no effect, because every `safe` Redis refuses writes that bypass its port.",
    }),
  ),
  /** Rotates the application password; a GET returns the new one. */
  new_password: Type.Optional(Type.Literal(true)),
});

/** GET databases/sets/{name}: status and connection details. */
export const DatabaseAccess = Type.Object({
  name: Type.String(),
  replicaset: Type.String(),
  /** The database's engine; null if no host declares the database. */
  engine: Nullable(Type.String()),
  /** The replica set's members, primary first. */
  nodes: Type.Array(
    Type.Object({
      uuid: Type.String(),
      host: Type.String(),
      address: Type.String(),
      /** Whether the replica has just confirmed that it accepts writes. */
      takes_writes: Type.Boolean(),
      /** Whether the replica is the primary, as far as is known. */
      is_primary: Type.Boolean(),
      /** Set if the replica's host did not respond: seconds since it last did, or null if that is unknown. */
      unseen_s: Type.Optional(Nullable(Type.Number())),
      /** The node's state. `waits`: responsive, but neither replicating nor accepting writes; `silent`: unresponsive. */
      state: Type.Enum(["writes", "follows", "waits", "off", "silent"]),
      /** Set while the replica loads its data or is in a full sync. */
      sync: Type.Optional(SyncStatus),
      /** Replication lag: `lag` in `unit`, and `lag_s` in seconds as the engine reports it. Null if unknown. */
      lag: Nullable(Type.Number()),
      lag_s: Nullable(Type.Number()),
      /** PostgreSQL only: the size of the replica's WAL, and how much of it a replica has yet to replay. */
      wal_bytes: Type.Optional(Type.Number()),
      unreplayed_bytes: Type.Optional(Type.Number()),
      data_bytes: Nullable(Type.Number()),
      version: Nullable(Type.String()),
      /** The database engine version installed on the host, if it differs from the running one. */
      installed: Nullable(Type.String()),
      /** `error`: why the node is not in its desired state. `warning`: a problem that does not stop it serving. */
      error: Nullable(Type.String()),
      warning: Nullable(Type.String()),
    }),
  ),
  /** Whether the database accepts writes, and why not. */
  writes: Type.Object({
    state: Type.Enum(["accepted", "refused", "unknown"]),
    reason: Nullable(Type.String()),
  }),
  /** Why the database's layout does not survive the loss of any one host; null if it does. */
  no_failover: Nullable(Type.String()),
  /** The database's role in sharding, and a shard's weight. */
  ...ShardingFields,
  /** PostgreSQL only: the disk space that each replica reserves, and the extensions that muster creates. */
  disk_bytes: Type.Optional(Type.Number()),
  extensions: Type.Optional(Type.Array(Type.String())),
  /** PostgreSQL only. Since 0.7.0. */
  locale: Type.Optional(Type.String()),
  promise: Type.Enum(["fast", "safe"]),
  /** Number of set members that the cluster maintains automatically; null if the operator manages them. */
  copies: Nullable(Type.Integer()),
  /** Unit of the replication lag (`lag`) and of the data that a failover would lose (`at_risk`). */
  unit: Nullable(Type.Enum(["bytes", "changes"])),
  /** Data that would be lost if the primary's host failed now. Null: all since the last backup, or unknown. */
  at_risk: Nullable(Type.Number()),
  /** The latest changes of the primary, oldest first. */
  history: Type.Array(
    Type.Object({
      at_ms: Type.Number(),
      host: Type.String(),
      event: Type.Enum(["elected", "demoted"]),
      reason: Type.String(),
    }),
  ),
  /** Each replica's memory limit, which may be the engine's default; null for none. Since 0.6. */
  memory_limit_bytes: Type.Optional(Nullable(Type.Number())),
  /** Hours between scheduled backups; null if none are scheduled. Since 0.6. */
  backup_interval_h: Type.Optional(Nullable(Type.Number())),
  /** The database's backup status; null if backups are disabled, it has no data yet, or no host reports it. */
  backup: Nullable(
    Type.Object({ newest_ms: Nullable(Type.Number()), error: Nullable(Type.String()), late: Type.Boolean() }),
  ),
  /** Port on every host that proxies to the current primary; null for none. */
  port: Nullable(Type.Integer()),
  /** Set if `port` listens only at each host's cluster address and loopback, unless `database.port_listen` is set. */
  private_port: Type.Optional(Type.Literal(true)),
  /** Set if clients need no password. `port` and `read_port` are private until they do. */
  lacks_password: Type.Optional(Type.Literal(true)),
  /** Port on every host that proxies to a read-only replica; null for none. */
  read_port: Nullable(Type.Integer()),
  /** Hosts that are not listening on the database's proxy port. */
  closed: Type.Array(Type.Object({ host: Type.String(), reason: Type.String() })),
  user: Nullable(Type.String()),
  /** The database that clients name within a PostgreSQL server. Absent for other engines. */
  dbname: Type.Optional(Type.String()),
  /** The database's password; null if there is none or the caller is not an administrator. */
  password: Nullable(Type.String()),
  /** All logins, the application's first. */
  logins: Type.Array(
    Type.Object({
      name: Type.String(),
      role: LoginRole,
      password: Nullable(Type.String()),
      /** Until when the login's former password works; null if it does not. */
      previous_until_ms: Nullable(Type.Number()),
    }),
  ),
  tls: Type.Optional(Tls),
  /** Always false. The CLI of 0.6.0 needs it for `--refuse-direct-writes`. */
  keeps_direct_writes: Type.Boolean(),
  /** The Redis that the database follows until its cut-over; null for none. */
  source: Nullable(Type.String()),
  /** Connection URLs for database clients; any one is sufficient. */
  urls: Type.Array(Type.String()),
  /** Sentinel addresses where Redis clients can discover the primary. */
  sentinels: Type.Array(Type.String()),
});
export type DatabaseAccess = Type.Static<typeof DatabaseAccess>;

/** Body of POST databases/{node}/renew, which reinitializes a database node. */
export const ReinitializeRequest = Type.Union([
  Type.Null(),
  Type.Object({ keep_copy: Type.Optional(Type.Boolean()) }),
]);

/** Body of POST databases/{node}/restore, which restores a database from a backup. */
export const RestoreRequest = Type.Object({
  /** Backup ID from GET databases/backups. Required unless `file` or `at` is given. */
  backup: Type.Optional(Type.String({ minLength: 1, maxLength: 512 })),
  at: Type.Optional(Moment),
  file: Type.Optional(UploadedDump),
  /** If true, the restore is refused unless the backup key authenticates the backup. Since 0.6. */
  authenticated: Type.Optional(Type.Boolean()),
});
