import { POSTGRES_OPTIONS } from "#shared/model/postgres-options.ts";

type Cfg = Readonly<Record<string, unknown>>;

/** PostgreSQL's parameters by name, with values as in its configuration file. */
export type Settings = Readonly<Record<string, string>>;

/** A standby cannot replay the WAL of a primary that has a higher value of one of these. */
export const SHARED_LIMITS = [
  "max_connections",
  "max_locks_per_transaction",
  "max_prepared_transactions",
  "max_wal_senders",
  "max_worker_processes",
] as const;

const MANAGED = "muster sets this option";
/** The parameters that operators cannot set, with the reason. */
const RESERVED: readonly (readonly [RegExp, string])[] = [
  [
    /^wal_level$/,
    "logical replication slots would be lost in a failover, so muster keeps the level at replica",
  ],
  [/^(?:fsync|full_page_writes|data_sync_retry)$/, "another value would let a power cut corrupt the data"],
  [
    /^(?:wal_keep_size|max_slot_wal_keep_size)$/,
    "it follows from the database's `disk`, and from the free disk space",
  ],
  [/^ssl(?:_(?:cert|key|ca|crl|dh_params)_(?:file|dir))?$/, "use the database's `tls`"],
  [
    /^(?:archive_|recovery_(?!prefetch)|primary_|unix_socket_|include|muster\.)|_(?:command|file|directory)$/,
    MANAGED,
  ],
  [
    /^(?:listen_addresses|port|hot_standby|cluster_name|synchronous_standby_names|restart_after_crash)$/,
    MANAGED,
  ],
  [
    /^(?:logging_collector|log_destination|lc_messages|db_user_namespace|password_encryption|max_wal_senders)$/,
    MANAGED,
  ],
];

/** The values that PostgreSQL accepts, but with which a replica would fail. `isSafe` gets the value in lower case. */
const RESTRICTED: Readonly<
  Record<string, { readonly isSafe: (value: string) => boolean; readonly reason: string }>
> = {
  huge_pages: {
    isSafe: (value) => ["try", "off"].includes(value),
    reason: "must be try or off, because a host without enough huge pages could not start the server",
  },
  max_connections: {
    isSafe: (value) => Number(value) >= 10,
    reason: "must be at least 10, because the agent and the replicas need some of the connections",
  },
  superuser_reserved_connections: {
    isSafe: (value) => Number(value) >= 5,
    reason: "must be at least 5, because the agent needs these connections",
  },
  wal_receiver_status_interval: {
    isSafe: (value) => Number.parseFloat(value) >= 1 && !/[mu]s/.test(value),
    reason: "must be at least 1s, or replicas would not confirm commits",
  },
};

export type CheckedOptions =
  | { readonly settings: Settings }
  | { readonly option: string; readonly reason: string };

/** Returns the operator's parameters, or one that muster refuses. PostgreSQL itself checks names and values. */
export function checkOptions(cfg: Cfg): CheckedOptions {
  const own: readonly string[] = Object.values(POSTGRES_OPTIONS);
  const settings: Record<string, string> = {};
  for (const [option, value] of Object.entries(cfg)) {
    const name = option.toLowerCase();
    if (own.includes(option) || name === "replica-priority" || value === null) continue;
    if (!/^[a-z_]\w*(?:\.[a-z_]\w*)*$/.test(name)) return { option, reason: "PostgreSQL has no such option" };
    const reason = RESERVED.find(([pattern]) => pattern.test(name))?.[1];
    if (reason !== undefined) return { option, reason };
    const text = textOf(value);
    if (text === null) return { option, reason: "must be a number, true, false or one line of text" };
    const restriction = Object.hasOwn(RESTRICTED, name) ? RESTRICTED[name] : undefined;
    if (restriction?.isSafe(text.toLowerCase()) === false) return { option, reason: restriction.reason };
    settings[name] = text;
  }
  return { settings };
}

function textOf(value: unknown): string | null {
  if (typeof value === "boolean") return value ? "on" : "off";
  if (typeof value === "number") return String(value);
  return typeof value === "string" && !/\p{Cc}/u.test(value) ? value : null;
}

export function formatSettings(settings: Settings): string {
  return Object.entries(settings)
    .map(([name, value]) => `${name} = '${value.replaceAll(/['\\]/g, "$&$&")}'\n`)
    .join("");
}

/** Reads what `formatSettings` has written. */
export function parseSettings(text: string): Settings {
  const lines = [...text.matchAll(/^(\S+) = '(.*)'$/gm)];
  return Object.fromEntries(
    lines.map(([, name, value = ""]) => [name, value.replaceAll(/(['\\])\1/g, "$1")]),
  );
}
