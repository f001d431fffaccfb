import type { DesiredEngineState, Login } from "#shared/databases/desired-state.ts";
import { majorityOf } from "#shared/databases/ha/write-quorum.ts";
import { postgresOptionsOf } from "#shared/model/postgres-options.ts";
import type { Settings } from "./options.ts";

// The configuration files of one replica.

/** The superuser. It can log in only through the unix socket, and no other login's name can have a colon. */
export const ADMIN_USER = "muster:admin";
/** The database that the agent and the replicas connect to. */
export const ADMIN_DATABASE = "postgres";

/** Names among the configuration files. `identity` holds the replica's key and its certificate. */
export const TLS_FILES = { identity: "tls.pem", ca: "tls-ca.pem" } as const;
/** The directory of the configuration files, from the working directories of the server and of the other programs. */
const CONFIG_FROM = { server: "../config", program: "config" } as const;

const MIB = 2 ** 20;

interface Endpoint {
  readonly host: string;
  readonly port: string;
}

interface Replica {
  readonly listen: Endpoint;
  /** The connection string of the server to stream from, if any. */
  readonly upstream: string | null;
  /** The operator's parameters. See `checkOptions`. */
  readonly options: Settings;
  /** The newest timeline that the replica has WAL of. */
  readonly timeline: number;
}

export function settingsOf(
  desired: DesiredEngineState,
  { listen, upstream, options, timeline }: Replica,
): Settings {
  const identity = `${CONFIG_FROM.server}/${TLS_FILES.identity}`;
  return {
    ...sizedSettingsOf(desired.cfg),
    max_connections: "100",
    superuser_reserved_connections: "5",
    max_locks_per_transaction: "64",
    max_prepared_transactions: "0",
    max_worker_processes: "8",
    // A vanished host must not hold on to a WAL sender, or to a client's locks, for long.
    wal_sender_timeout: "15s",
    wal_receiver_timeout: "15s",
    tcp_keepalives_idle: "30",
    tcp_keepalives_interval: "10",
    tcp_keepalives_count: "3",
    wal_retrieve_retry_interval: "500ms",
    timezone: "UTC",
    log_timezone: "UTC",
    default_text_search_config: "pg_catalog.english",
    ...options,
    listen_addresses: listen.host,
    port: listen.port,
    // Relative to the data directory, because a socket's path is limited to 107 bytes.
    unix_socket_directories: "..",
    // Each new replica needs two for its copy, and the count must not differ between replicas.
    max_wal_senders: "40",
    // A failover is faster than crash recovery.
    restart_after_crash: "off",
    synchronous_standby_names: synchronousStandbysOf(desired.replicaSet, timeline),
    primary_conninfo: upstream ?? "",
    ...(desired.replicaSet?.tls !== undefined && {
      ssl: "on",
      ssl_cert_file: identity,
      ssl_key_file: identity,
    }),
  };
}

function sizedSettingsOf(cfg: DesiredEngineState["cfg"]): Settings {
  const { memoryBytes, diskBytes } = postgresOptionsOf(cfg);
  const share = (bytes: number, minMib: number, maxMib = Infinity): string =>
    `${Math.min(maxMib, Math.max(minMib, Math.floor(bytes / MIB)))}MB`;
  // A new slot cannot reach back, so every server keeps this much anyway. The slots' limit rises from here: wal-retention.ts.
  const wal = share(diskBytes / 8, 64);
  return {
    shared_buffers: share(memoryBytes / 4, 8),
    effective_cache_size: share((memoryBytes * 3) / 4, 8),
    maintenance_work_mem: share(memoryBytes / 16, 4, 2048),
    work_mem: share(memoryBytes / 256, 1, 256),
    max_wal_size: share(diskBytes / 8, 96, 16_384),
    wal_keep_size: wal,
    max_slot_wal_keep_size: wal,
  };
}

/** How many replicas must have a commit on disk before the primary acknowledges it. */
export function confirmationsOf(set: DesiredEngineState["replicaSet"]): number {
  return set?.promise === "safe" ? (set.quorum ?? majorityOf(set.peers.length + 1)) - 1 : 0;
}

/** Every replica has the list, so that it applies from the first commit after a promotion. */
function synchronousStandbysOf(set: DesiredEngineState["replicaSet"], own: number): string {
  const count = confirmationsOf(set);
  if (set === null || count === 0) return "";
  const timeline = Math.max(own, set.timeline ?? 0);
  return `ANY ${count} (${set.peers.map(({ uuid }) => `"${standbyNameOf(set, uuid, timeline)}"`).join(", ")})`;
}

/**
 * Returns a standby's `application_name`. One that has diverged reports its own, higher LSN as flushed, which the primary
 * would take for a confirmation. So the name has the standby's timeline, and a primary counts only those on its own.
 */
export function standbyNameOf(set: DesiredEngineState["replicaSet"], uuid: string, timeline: number): string {
  return set?.timeline === undefined ? uuid : `${uuid}:${timeline}`;
}

/** Returns the connection string with which a replica reaches another. The password is in `passwordFileOf`. */
export function connectionStringOf(
  { host, port }: Endpoint,
  { replUser, replicaSet: set }: DesiredEngineState,
  client: { readonly uuid: string; readonly kind: keyof typeof CONFIG_FROM },
): string {
  const parts = {
    // libpq connects to `hostaddr`, and compares the certificate's name with `host`.
    ...(set?.tls === undefined
      ? { host, sslmode: "disable" }
      : {
          host: set.tls.commonName,
          hostaddr: host,
          sslmode: "verify-full",
          sslrootcert: `${CONFIG_FROM[client.kind]}/${TLS_FILES.ca}`,
          sslsni: "0",
        }),
    port,
    user: replUser?.name ?? "",
    dbname: ADMIN_DATABASE,
    application_name: client.uuid,
    gssencmode: "disable",
    connect_timeout: "5",
    // `pg_basebackup` and `pg_rewind` have no timeouts of their own.
    keepalives_idle: "5",
    keepalives_interval: "2",
    keepalives_count: "5",
    tcp_user_timeout: "15000",
  };
  return Object.entries(parts)
    .map(([name, value]) => `${name}='${value.replaceAll(/['\\]/g, String.raw`\$&`)}'`)
    .join(" ");
}

export function passwordFileOf(login: Login | null): string {
  return login === null ? "" : `*:*:*:*:${login.password.replaceAll(/[:\\]/g, String.raw`\$&`)}\n`;
}
