import type { EngineReport, Peer, Position, ReplicationLink } from "#agent/databases/engines/engine.ts";
import { joinAddress } from "./address.ts";

/** With what a Redis has begun that has taken nothing since its start. */
export interface Start {
  readonly position: Position;
  /** Until when the data is complete. Milliseconds since 1970. */
  readonly at: number;
  /** Whether it is certain that the data goes no further. */
  readonly isAll: boolean;
  /** How far it goes at most; null: nobody knows. */
  readonly atMost: Position | null;
}

/** The fields of `INFO`. */
export type Info = ReadonlyMap<string, string>;

export function parseInfo(text: string): Info {
  const lines = text.split("\r\n").filter((line) => line.includes(":") && !line.startsWith("#"));
  return new Map(lines.map((line) => cut(line, ":")));
}

/** Whether a version of Redis is this one or newer. */
export function isSince(version: string, first: string): boolean {
  return version.localeCompare(first, "en", { numeric: true }) >= 0;
}

/** The address of the database that this one replicates from; null for none. */
export function masterOf(info: Info): string | null {
  if (info.get("role") !== "slave") return null;
  return joinAddress(info.get("master_host") ?? "", info.get("master_port") ?? "");
}

/** Whether a replica has not reached its master since it was started. */
export function isUnconnected(info: Info): boolean {
  const downS = numberOf(info, "master_link_down_since_seconds");
  // It has been down for ever then, which older versions count from 1970 on.
  const isForEver = downS < 0 || downS > numberOf(info, "uptime_in_seconds") + 60;
  return info.get("master_link_status") !== "up" && isForEver;
}

/** What an operator knows it by. What it can do goes by `redis_version`, which Valkey has, too. */
export function versionOf(info: Info): string {
  return info.get("valkey_version") ?? info.get("redis_version") ?? "";
}

/** Offsets count bytes within one history of writes, which has an id. */
export function positionOf(info: Info): Position {
  return `${info.get("master_replid")}:${info.get("master_repl_offset")}`;
}

/** Ids of the histories that its data belongs to; none when it has no data. */
export function historiesOf(info: Info): string[] {
  const hasData = [...info.keys()].some((name) => /^db\d+$/.test(name));
  const ids = [info.get("master_replid") ?? "", info.get("master_replid2") ?? ""];
  return hasData ? ids.filter((id) => /[^0]/.test(id)) : [];
}

/**
 * Whether the data goes at least that far. A promoted database begins a new history; it remembers the id of the former one, and the
 * first offset that is not of it.
 */
export function reaches(info: Info, position: Position): boolean {
  const { history, offset } = splitPosition(position);
  if (history === info.get("master_replid")) return offset <= numberOf(info, "master_repl_offset");
  return history === info.get("master_replid2") && offset < numberOf(info, "second_repl_offset");
}

/** Whether data that goes as far as `position` has all of what `wanted` says; false where the two are of different histories. */
export function isBeyond(position: Position, wanted: Position): boolean {
  const [one, other] = [splitPosition(position), splitPosition(wanted)];
  return one.history === other.history && one.offset >= other.offset;
}

export function splitPosition(position: Position): { readonly history: string; readonly offset: number } {
  const [history, offset] = cut(position, ":");
  return { history, offset: Number(offset) };
}

export function reportOf(
  info: Info,
  known: Pick<EngineReport, "uuid" | "configured"> & {
    readonly sealed: boolean;
    /** Why it would refuse writes that it may take. */
    readonly refuses?: string | null;
    readonly warning?: string | null;
    /** What it has begun with, if it cannot tell. */
    readonly start?: Start | null;
    readonly peers: readonly Peer[];
  },
): EngineReport {
  const master = masterOf(info);
  const { start = null } = known;
  const history = historiesOf(info);
  if (start !== null && history.length > 0) history.push(splitPosition(start.position).history);
  const takesWrites = master === null && !known.sealed;
  // A replica's disk is its own, but its memory is full only when the primary's is, which must not prevent a switchover.
  const isRefusing = takesWrites || known.refuses?.startsWith("MISCONF") === true;
  const links = master === null ? linksToReplicas(info) : [linkToMaster(info, master)];
  return {
    uuid: known.uuid,
    version: versionOf(info),
    configured: known.configured,
    takesWrites,
    position: start?.position ?? positionOf(info),
    ...(start === null ? {} : { restored: true, dataAt: start.at }),
    ...(start === null || start.atMost === null ? {} : { atMost: start.atMost }),
    ...(start?.isAll === true ? { isAll: true } : {}),
    ...(history.length > 0 ? { history: [...new Set(history)] } : {}),
    ...(known.refuses && isRefusing ? { refuses: known.refuses } : {}),
    ...(known.warning ? { warning: known.warning } : {}),
    ...(info.has("used_memory_dataset") ? { dataBytes: numberOf(info, "used_memory_dataset") } : {}),
    counts: {
      keys: keysIn(info),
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

/** Of all databases that one Redis has: `db0:keys=2,expires=0,avg_ttl=0`. */
function keysIn(info: Info): number {
  const counted = [...info].filter(([name]) => /^db\d+$/.test(name));
  return counted.reduce((sum, [, value]) => sum + Number(/^keys=(\d+)/.exec(value)?.[1] ?? 0), 0);
}

type Link = Omit<ReplicationLink, "uuid">;

function linkToMaster(info: Info, address: string): Link {
  const state = info.get("master_link_status") ?? "";
  const silentS = numberOf(info, "master_last_io_seconds_ago");
  return {
    address,
    state,
    lagS: state === "up" && silentS >= 0 ? silentS : null,
    error: state === "up" ? null : whyDown(info),
  };
}

/** Null: nothing is wrong, it gets its first data. */
function whyDown(info: Info): string | null {
  if (!isUnconnected(info)) return `down for ${info.get("master_link_down_since_seconds")} s`;
  return info.get("master_sync_in_progress") === "1" ? null : "it was not reached yet";
}

/** `slave0:ip=10.0.0.2,port=6379,state=online,offset=14,lag=0` */
function linksToReplicas(info: Info): Link[] {
  const replicas = [...info].filter(([name]) => /^slave\d+$/.test(name));
  return replicas.map(([, value]) => {
    const fields = new Map(value.split(",").map((field) => cut(field, "=")));
    const state = fields.get("state") ?? "";
    return {
      address: joinAddress(fields.get("ip") ?? "", fields.get("port") ?? ""),
      state,
      lagS: state === "online" ? Number(fields.get("lag")) : null,
      error: null,
    };
  });
}

function numberOf(info: Info, name: string): number {
  return Number(info.get(name) ?? 0);
}

function cut(text: string, separator: string): [string, string] {
  const at = text.indexOf(separator);
  return [text.slice(0, at), text.slice(at + 1)];
}
