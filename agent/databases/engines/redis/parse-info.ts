import type {
  EngineReport,
  Peer,
  Position,
  ReplicationLink,
} from "#agent/databases/engines/engine-interface.ts";
import { splitPosition } from "#shared/model/replication-positions.ts";
import { joinAddress } from "#agent/databases/engines/address.ts";
import type { EngineRelease } from "#shared/model/engine-status.ts";

/** The replication position that Redis loaded at startup, valid until it receives new data. */
export interface StartupPosition {
  readonly position: Position;
  /** The time up to which the data that Redis loaded at startup is complete, in Unix milliseconds. */
  readonly at: number;
  /** Whether the data that Redis loaded is known to end exactly at this replication position. */
  readonly isAll: boolean;
  /** Upper bound of the replication position, or null if unknown. */
  readonly atMost: Position | null;
}

export type Info = ReadonlyMap<string, string>;

export function parseInfo(text: string): Info {
  const info = new Map<string, string>();
  for (const line of text.split("\r\n")) {
    const colon = line.indexOf(":");
    if (colon >= 0 && !line.startsWith("#")) info.set(line.slice(0, colon), line.slice(colon + 1));
  }
  return info;
}

export function isVersionAtLeast(version: string, first: string): boolean {
  return version.localeCompare(first, "en", { numeric: true }) >= 0;
}

/** Returns the address that this Redis replicates from, or null if it is not a replica. */
export function primaryOf(info: Info): string | null {
  if (info.get("role") !== "slave") return null;
  return joinAddress(info.get("master_host") ?? "", info.get("master_port") ?? "");
}

export function hasNeverConnected(info: Info): boolean {
  const downS = numberOf(info, "master_link_down_since_seconds");
  // If the replication link was never up, its downtime is negative or, in older Redis, counted from 1970.
  const wasNeverUp = downS < 0 || downS > numberOf(info, "uptime_in_seconds") + 60;
  return info.get("master_link_status") !== "up" && wasNeverUp;
}

/** Returns the version for display. Feature checks use `redis_version`, which Valkey also reports. */
export function versionOf(info: Info): string {
  return info.get("valkey_version") ?? info.get("redis_version") ?? "";
}

export function releaseOf(info: Info): Required<EngineRelease> {
  return { version: versionOf(info), product: info.has("valkey_version") ? "valkey" : "redis" };
}

/** Whether Redis is loading its files or a full sync. Its data, position and persistence fields then mean nothing. */
export function isLoading(info: Info): boolean {
  return info.get("loading") === "1";
}

/** Returns the replication position: the replication id and a byte offset within that history. */
export function positionOf(info: Info): Position {
  return `${info.get("master_replid")}:${info.get("master_repl_offset")}`;
}

/** Returns the replication ids that the data belongs to; none if Redis is empty. */
export function historiesOf(info: Info): string[] {
  const hasData = numberedFields(info, "db").length > 0;
  const ids = [info.get("master_replid") ?? "", info.get("master_replid2") ?? ""];
  return hasData ? ids.filter((id) => /[^0]/.test(id)) : [];
}

/**
 * Whether Redis has reached `position`. A promotion starts a new replication history, but Redis retains the previous id
 * and the first offset after it.
 */
export function hasReached(info: Info, position: Position): boolean {
  const { history, offset } = splitPosition(position);
  if (history === info.get("master_replid")) return offset <= numberOf(info, "master_repl_offset");
  return history === info.get("master_replid2") && offset < numberOf(info, "second_repl_offset");
}

export function reportOf(
  info: Info,
  known: Pick<EngineReport, "uuid" | "configured"> & {
    readonly fenced: boolean;
    readonly isEmptied?: true;
    /** Why Redis would reject writes even as an unfenced primary. */
    readonly refuses?: string | null;
    readonly warning?: string | null;
    /** The replication position loaded at startup, if Redis cannot report it itself. */
    readonly start?: StartupPosition | null;
    readonly peers: readonly Peer[];
  },
): EngineReport {
  const primary = primaryOf(info);
  const { start = null } = known;
  const history = historiesOf(info);
  if (start !== null && history.length > 0) history.push(splitPosition(start.position).history);
  const takesWrites = primary === null && !known.fenced;
  // Report a replica's disk errors, but not its full memory: that mirrors the primary's and must not prevent a
  // switchover.
  const isMemoryFull = known.refuses?.startsWith("OOM") === true;
  const refuses = isMemoryFull && !takesWrites ? null : known.refuses;
  const links = primary === null ? linksToReplicas(info) : [linkToPrimary(info, primary)];
  return {
    uuid: known.uuid,
    ...releaseOf(info),
    configured: known.configured,
    takesWrites,
    position: start?.position ?? positionOf(info),
    ...(start === null ? {} : { restored: true, dataAt: start.at }),
    ...(start === null || start.atMost === null ? {} : { atMost: start.atMost }),
    ...(start?.isAll === true ? { isAll: true } : {}),
    ...(history.length > 0 ? { history: [...new Set(history)] } : {}),
    ...((isLoading(info) || known.isEmptied === true) && { history: [], position: ":0" }),
    ...(info.get("repl_backlog_active") === "1" && {
      backlogFrom: numberOf(info, "repl_backlog_first_byte_offset") - 1,
    }),
    ...(refuses ? { refuses, ...(isMemoryFull && { isMemoryFull }) } : {}),
    ...(known.warning ? { warning: known.warning } : {}),
    ...(info.has("used_memory_dataset") ? { dataBytes: numberOf(info, "used_memory_dataset") } : {}),
    counts: {
      keys: countKeys(info),
      memory: numberOf(info, "used_memory"),
      requests: numberOf(info, "total_commands_processed"),
      hits: numberOf(info, "keyspace_hits"),
      misses: numberOf(info, "keyspace_misses"),
      evicted: numberOf(info, "evicted_keys"),
      expired: numberOf(info, "expired_keys"),
      received: numberOf(info, "total_net_input_bytes"),
      sent: numberOf(info, "total_net_output_bytes"),
    },
    requestsPerSecond: numberOf(info, "instantaneous_ops_per_sec"),
    connections: numberOf(info, "connected_clients"),
    uptimeS: numberOf(info, "uptime_in_seconds"),
    replication: links.map((link) => ({
      ...link,
      uuid: known.peers.find(({ address }) => address === link.address)?.uuid ?? null,
    })),
  };
}

/** Sums the keys of all logical databases, from lines like `db0:keys=2,expires=0,avg_ttl=0`. */
function countKeys(info: Info): number {
  return numberedFields(info, "db").reduce(
    (sum, value) => sum + Number(/^keys=(\d+)/.exec(value)?.[1] ?? 0),
    0,
  );
}

/** Returns the number of the last logical database that has keys, or -1. */
export function highestDatabaseOf(info: Info): number {
  return Math.max(
    -1,
    ...info.keys().flatMap((name) => (/^db\d+$/.test(name) ? [Number(name.slice(2))] : [])),
  );
}

type Link = Omit<ReplicationLink, "uuid">;

function linkToPrimary(info: Info, address: string): Link {
  const state = info.get("master_link_status") ?? "";
  const idleS = numberOf(info, "master_last_io_seconds_ago");
  return {
    address,
    state,
    lagS: state === "up" && idleS >= 0 ? idleS : null,
    error: state === "up" ? null : whyDown(info),
  };
}

/** Describes why the replication link is down. Returns null during a full sync. */
function whyDown(info: Info): string | null {
  if (info.get("master_sync_in_progress") === "1") return null;
  return hasNeverConnected(info)
    ? "not connected yet"
    : `down for ${info.get("master_link_down_since_seconds")} s`;
}

/** Parses `INFO` lines like `slave0:ip=10.0.0.2,port=6379,state=online,offset=14,lag=0`. */
function linksToReplicas(info: Info): Link[] {
  return numberedFields(info, "slave").map((value) => {
    const fields = new Map(value.split(",").map((field) => splitOnce(field, "=")));
    const state = fields.get("state") ?? "";
    return {
      address: joinAddress(fields.get("ip") ?? "", fields.get("port") ?? ""),
      state,
      lagS: state === "online" ? Number(fields.get("lag")) : null,
      error: null,
    };
  });
}

/** Returns the values of fields such as `db0` and `db5`. */
export function numberedFields(info: Info, prefix: string): string[] {
  const values: string[] = [];
  info.forEach((value, name) => {
    if (name.startsWith(prefix) && /^\d+$/.test(name.slice(prefix.length))) values.push(value);
  });
  return values;
}

export function numberOf(info: Info, name: string): number {
  return Number(info.get(name) ?? 0);
}

function splitOnce(text: string, separator: string): [string, string] {
  const at = text.indexOf(separator);
  return [text.slice(0, at), text.slice(at + 1)];
}
