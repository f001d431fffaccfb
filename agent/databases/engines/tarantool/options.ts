import { CfgRefused } from "#agent/databases/engines/engine-interface.ts";
import { isPriority } from "#shared/databases/ha/set-replicas.ts";

/** A Tarantool option with its value; null stands for Tarantool's default. */
export interface Option {
  readonly name: string;
  readonly value: unknown;
}

const FIXED_OPTIONS: Readonly<Record<string, unknown>> = {
  // Disables telemetry to Tarantool's vendor.
  feedback_enabled: false,
  // Lets a database start while its peers are down.
  replication_connect_quorum: 0,
};

/** @param version Tarantool's version string, for example `3.1.0-0-g96f6d88`. */
function isAtLeast(version: string, sinceMajor: number, sinceMinor: number): boolean {
  const [major = 0, minor = 0] = version.split(".").map((part) => Number.parseInt(part, 10));
  return major > sinceMajor || (major === sinceMajor && minor >= sinceMinor);
}

export function fixedOptions(version: string): Readonly<Record<string, unknown>> {
  // Since 2.11 the connect quorum applies only with `legacy`; otherwise Tarantool waits for unreachable hosts.
  return isAtLeast(version, 2, 11) ? { ...FIXED_OPTIONS, bootstrap_strategy: "legacy" } : FIXED_OPTIONS;
}

/**
 * Returns Tarantool's default write quorum, which is `N / 2 + 1` since 2.10. The set's size replaces `N`, which also
 * counts removed members and the source of a restored backup.
 */
export function defaultQuorum(version: string, setSize: number): string | number {
  return isAtLeast(version, 2, 10) ? `${setSize} / 2 + 1` : 1;
}

/** Distinguishes the default formula, for any set size, from a quorum that the application has set. */
export function isDefaultQuorumFormula(quorum: unknown): boolean {
  return typeof quorum === "string" && /^(?:N|\d+) \/ 2 \+ 1$/.test(quorum);
}

/** Options that the operator cannot set, because muster derives them from the node, set, directory or process. */
const RESERVED_OPTIONS: ReadonlySet<string> = new Set([
  ...Object.keys(FIXED_OPTIONS),
  "bootstrap_strategy",
  "bootstrap_leader",
  "instance_name",
  "replicaset_name",
  "cluster_name",
  "feedback_host",
  "feedback_interval",
  "instance_uuid",
  "replicaset_uuid",
  "replication",
  "replication_anon",
  "read_only",
  "hot_standby",
  // Muster chooses the primary, so Tarantool's own elections stay off.
  "election_mode",
  "background",
  "username",
  "pid_file",
  "log",
  "log_nonblock",
  "work_dir",
  "memtx_dir",
  "wal_dir",
  "vinyl_dir",
  // `dont_check` would disable Tarantool's own validation.
  "dont_check",
]);

const FORMER_NAMES: Readonly<Record<string, string>> = {
  snapshot_count: "checkpoint_count",
  snapshot_period: "checkpoint_interval",
  slab_alloc_arena: "memtx_memory",
  slab_alloc_minimal: "memtx_min_tuple_size",
  slab_alloc_maximal: "memtx_max_tuple_size",
  snap_dir: "memtx_dir",
  logger: "log",
  logger_nonblock: "log_nonblock",
  panic_on_snap_error: "force_recovery",
  panic_on_wal_error: "force_recovery",
  replication_source: "replication",
  rows_per_wal: "wal_max_size",
};

const MIB = 1024 * 1024;

interface Range {
  readonly min: number;
  readonly max: number;
}

/**
 * Returns safe option ranges. Values outside them pass Tarantool's checks but crash it at startup (found by experiment
 * on 2.6.0). Tarantool rejects other bad values without crashing.
 */
function safeRanges(hostMemoryBytes: number): Readonly<Record<string, Range>> {
  return {
    memtx_memory: { min: 32 * MIB, max: hostMemoryBytes },
    memtx_max_tuple_size: { min: 1024, max: Number.MAX_SAFE_INTEGER },
    net_msg_max: { min: 2, max: 2 ** 31 - 1 },
  };
}

/** Tarantool options that can only grow at runtime. They are applied last, as they cannot be rolled back. */
const GROW_ONLY_OPTIONS: ReadonlySet<string> = new Set(["memtx_memory", "vinyl_memory"]);

/**
 * Returns the operator's options in the order to apply them; null and "" mean unset. Throws `CfgRefused` for reserved
 * options and for values that would crash the process.
 */
export function checkOptions(
  cfg: Readonly<Record<string, unknown>>,
  hostMemoryBytes: number,
): readonly Option[] {
  const ranges = safeRanges(hostMemoryBytes);
  const options = Object.entries(cfg)
    .filter(([name, value]) => value !== null && value !== "" && !isPriority(name))
    .map(([name, value]) => ({ name, value: name === "listen" ? String(value) : value }));
  for (const { name, value } of options) {
    if (RESERVED_OPTIONS.has(name)) throw new CfgRefused(name, "muster manages this option; remove it");
    const currentName = FORMER_NAMES[name];
    if (currentName !== undefined) throw new CfgRefused(name, `was renamed; use ${currentName}`);
    const range = ranges[name];
    if (range !== undefined && !(typeof value === "number" && value >= range.min && value <= range.max))
      throw new CfgRefused(name, `must be a number from ${range.min} to ${range.max}`);
  }
  const growing = ({ name }: Option): number => Number(GROW_ONLY_OPTIONS.has(name));
  return options.toSorted((a, b) => growing(a) - growing(b));
}
