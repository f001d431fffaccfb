import type { Queries } from "#agent/api/ports.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineCopy, EngineStatus, ReplicationLink } from "#shared/model/engines.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { backupsTold } from "#shared/databases/backups.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { placesOf } from "#shared/databases/seats.ts";

/** How a replica gets its data, by the names that Tarantool has for it. */
export interface ReplicationInfo {
  /** The engine's own word, such as `follow` or `up`. */
  readonly status: string;
  /** Seconds. */
  readonly lag: number | null;
  readonly peer: string | null;
  readonly message: string | null;
}

/** How a node is. Null: it cannot be reached, or does not tell. */
export interface Condition {
  readonly status: "online" | null;
  readonly total_rps: number | null;
  /** Additions of ours, of nodes that are databases: the configuration version that it follows, and why it does not follow the newest one. */
  readonly applied_version?: number | null;
  readonly error?: string | null;
  /** An addition of ours: what to know although it serves. Absent: nothing. */
  readonly warning?: string;
  /** An addition of ours: data that it had before it was made anew, the newest last. Absent: none is kept. */
  readonly copies?: readonly Copy[];
}

/** Where on the node's host it is, since when, and why the node gave it up. */
interface Copy {
  readonly path: string;
  readonly at_ms: number;
  readonly bytes: number;
  readonly reason: string;
}

/** An addition of ours: whether a write is answered before others have it, and what a failover would lose now. */
export interface PromiseNow {
  /** Of the staged configuration. */
  readonly wanted: "fast" | "safe";
  readonly holds: "fast" | "safe";
  /** Null: nobody knows, for no other node answers. */
  readonly may_lose: number | null;
  readonly unit: "changes" | "bytes";
  /** Only writes that come to this port of a host are safe. Absent: all are. */
  readonly port?: number;
}

/** An addition of ours: how the backups of a set's data are. `late`: somebody has to look. */
export interface BackupsNow {
  readonly newest_ms: number | null;
  readonly late: boolean;
  readonly error: string | null;
}

export interface Conditions {
  of(uuid: string): Condition;
  /** Null: they are switched off, or nobody answers. */
  backups(set: Pick<ReplicaSet, "nodes">): BackupsNow | null;
  /** Null: its master does not answer. */
  promise(set: Pick<ReplicaSet, "uuid" | "master" | "nodes" | "promise">): PromiseNow | null;
  /** Of a replica to that master. */
  replication(uuid: string, master: string): ReplicationInfo | null;
}

/**
 * Asks the hosts of these nodes, all at once and for a short time. A node that is an agent itself is online while that can be reached. The
 * registry is only looked at before the first answer.
 */
export async function askNodes(
  { registry, membership, engines }: Queries,
  uuids: readonly string[],
): Promise<Conditions> {
  const agents = new Map([...registry.members.values()].map(({ uuid, peer }) => [uuid, peer]));
  const places = placesOf(registry);
  const applied = new Map(appliedConfiguration(registry)?.replicaSets.map((set) => [set.uuid, set]));
  const isAlive = (peer: MemberId | undefined): boolean => peer !== undefined && membership.isAlive(peer);
  const living = new Set(uuids.filter((uuid) => isAlive(agents.get(uuid))));
  const peers = uuids.flatMap((uuid) => places.get(uuid)?.peer ?? []).filter(isAlive);
  const answers = (await engines?.of(peers)) ?? new Map<MemberId, readonly EngineStatus[]>();
  const byUuid = new Map(
    [...answers].flatMap(([peer, statuses]) =>
      statuses
        .filter(({ uuid }) => places.get(uuid)?.peer === peer)
        .map((status): [string, EngineStatus] => [status.uuid, status]),
    ),
  );
  return {
    of: (uuid) => {
      if (!places.has(uuid)) return { status: living.has(uuid) ? "online" : null, total_rps: null };
      const { report = null, applied = null, error = null, copies = [] } = byUuid.get(uuid) ?? {};
      return {
        status: report === null ? null : "online",
        total_rps: report?.requestsPerSecond ?? null,
        applied_version: applied,
        error,
        ...(report?.warning === undefined ? {} : { warning: report.warning }),
        ...(copies.length === 0 ? {} : { copies: copies.map(toCopy) }),
      };
    },
    backups: ({ nodes }) => {
      const told = backupsTold(nodes.flatMap(({ uuid }) => byUuid.get(uuid)?.backup ?? []));
      return told && { newest_ms: told.newestMs, late: told.isAlarm, error: told.error };
    },
    promise: ({ uuid: set, master, nodes, promise }) => {
      const report = byUuid.get(master)?.report ?? null;
      const engine = places.get(master)?.engine;
      if (report === null || engine === undefined) return null;
      const { promise: made, port } = applied.get(set) ?? {};
      const isKept = made === "safe" && !ENGINES[engine].hasQuorum && report.tls !== true;
      const atPort = isKept && port !== undefined ? { port } : {};
      const { promise: holds = "port" in atPort ? "safe" : "fast", position } = report;
      const { measure, unit } = ENGINES[engine];
      const { progress } = measure;
      const lacking = nodes
        .filter(({ uuid, off }) => uuid !== master && !off)
        .flatMap(({ uuid }) => byUuid.get(uuid)?.report ?? [])
        .map((replica) => Math.max(0, progress(position) - progress(replica.position)));
      const least = lacking.length === 0 ? null : Math.min(...lacking);
      return { wanted: promise ?? "fast", holds, may_lose: holds === "safe" ? 0 : least, unit, ...atPort };
    },
    replication: (uuid, master) => {
      const links = byUuid.get(uuid)?.report?.replication ?? [];
      const link = links.find((one) => one.uuid === master);
      return link === undefined ? null : toInfo(link);
    },
  };
}

function toCopy({ path, atMs, bytes, reason }: EngineCopy): Copy {
  return { path, at_ms: atMs, bytes, reason };
}

function toInfo({ state, lagS, address, error }: ReplicationLink): ReplicationInfo {
  return { status: state, lag: lagS, peer: address, message: error };
}
