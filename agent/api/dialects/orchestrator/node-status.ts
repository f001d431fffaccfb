import type { Queries } from "#agent/api/ports.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { RetainedDataCopy, EngineStatus, ReplicationLink } from "#shared/model/engine-status.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { mergeBackupStatuses } from "#shared/databases/backup-policy.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-members.ts";

/** A replica's replication link, with Tarantool's field names. */
export interface ReplicationInfo {
  /** The engine's native state name, such as `follow` or `up`. */
  readonly status: string;
  /** Replication lag in seconds. */
  readonly lag: number | null;
  readonly peer: string | null;
  readonly message: string | null;
}

/** A node's live status. Fields are null if it is unreachable or does not report them. */
export interface NodeHealth {
  readonly status: "online" | null;
  readonly total_rps: number | null;
  /** Muster extension for databases: the applied configuration version, and why the latest is not applied. */
  readonly applied_version?: number | null;
  readonly error?: string | null;
  /** Muster extension: a problem that does not stop the node from serving. */
  readonly warning?: string;
  /** Muster extension: data retained from before each reinitialization, newest last. */
  readonly copies?: readonly RetainedData[];
}

interface RetainedData {
  readonly path: string;
  readonly at_ms: number;
  readonly bytes: number;
  readonly reason: string;
}

/** Muster extension: whether writes are acknowledged before replication, and what a failover would lose now. */
export interface DurabilityStatus {
  /** The durability mode in the staged configuration. */
  readonly wanted: "fast" | "safe";
  readonly holds: "fast" | "safe";
  /** Null if unknown because no replica responds. */
  readonly may_lose: number | null;
  readonly unit: "changes" | "bytes";
  /** If set, only writes through this host port have `safe` durability. */
  readonly port?: number;
}

/** Muster extension: a replica set's backup status. `late` means that it needs operator attention. */
export interface BackupHealth {
  readonly newest_ms: number | null;
  readonly late: boolean;
  readonly error: string | null;
}

export interface HealthReport {
  of(uuid: string): NodeHealth;
  /** Returns null if backups are disabled or no node responds. */
  backups(set: Pick<ReplicaSet, "nodes">): BackupHealth | null;
  /** Returns null if the primary does not respond. */
  promise(set: Pick<ReplicaSet, "uuid" | "master" | "nodes" | "promise">): DurabilityStatus | null;
  replication(uuid: string, primary: string): ReplicationInfo | null;
}

/**
 * Queries the nodes' hosts in parallel, with a short timeout. A node that represents an agent is online while the agent
 * is reachable. The registry is read only before the first response.
 */
export async function queryNodeHealth(
  { registry, membership, engines }: Queries,
  uuids: readonly string[],
): Promise<HealthReport> {
  const agents = new Map([...registry.members.values()].map(({ uuid, peer }) => [uuid, peer]));
  const locations = nodeLocationsOf(registry);
  const applied = new Map(appliedConfiguration(registry)?.replicaSets.map((set) => [set.uuid, set]));
  const isAlive = (peer: MemberId | undefined): boolean => peer !== undefined && membership.isAlive(peer);
  const alive = new Set(uuids.filter((uuid) => isAlive(agents.get(uuid))));
  const peers = uuids.flatMap((uuid) => locations.get(uuid)?.peer ?? []).filter(isAlive);
  const responses = (await engines?.of(peers)) ?? new Map<MemberId, readonly EngineStatus[]>();
  const byUuid = new Map(
    [...responses].flatMap(([peer, statuses]) =>
      statuses
        .filter(({ uuid }) => locations.get(uuid)?.peer === peer)
        .map((status): [string, EngineStatus] => [status.uuid, status]),
    ),
  );
  return {
    of: (uuid) => {
      if (!locations.has(uuid)) return { status: alive.has(uuid) ? "online" : null, total_rps: null };
      const { report = null, applied = null, error = null, copies = [] } = byUuid.get(uuid) ?? {};
      return {
        status: report === null ? null : "online",
        total_rps: report?.requestsPerSecond ?? null,
        applied_version: applied,
        error,
        ...(report?.warning === undefined ? {} : { warning: report.warning }),
        ...(copies.length === 0 ? {} : { copies: copies.map(toRetainedData) }),
      };
    },
    backups: ({ nodes }) => {
      const summary = mergeBackupStatuses(nodes.flatMap(({ uuid }) => byUuid.get(uuid)?.backup ?? []));
      return summary && { newest_ms: summary.newestMs, late: summary.isAlarm, error: summary.error };
    },
    promise: ({ uuid: set, master, nodes, promise }) => {
      const report = byUuid.get(master)?.report ?? null;
      const engine = locations.get(master)?.engine;
      if (report === null || engine === undefined) return null;
      const { promise: appliedMode, port } = applied.get(set) ?? {};
      const isEnforcedByProxy = appliedMode === "safe" && !ENGINES[engine].hasQuorum && report.tls !== true;
      const atPort = isEnforcedByProxy && port !== undefined ? { port } : {};
      const { promise: holds = "port" in atPort ? "safe" : "fast", position } = report;
      const { comparator, unit } = ENGINES[engine];
      const { progress } = comparator;
      const lags = nodes
        .filter(({ uuid, off }) => uuid !== master && !off)
        .flatMap(({ uuid }) => byUuid.get(uuid)?.report ?? [])
        .map((replica) => Math.max(0, progress(position) - progress(replica.position)));
      const least = lags.length === 0 ? null : Math.min(...lags);
      return { wanted: promise ?? "fast", holds, may_lose: holds === "safe" ? 0 : least, unit, ...atPort };
    },
    replication: (uuid, primary) => {
      const links = byUuid.get(uuid)?.report?.replication ?? [];
      const link = links.find((one) => one.uuid === primary);
      return link === undefined ? null : toInfo(link);
    },
  };
}

function toRetainedData({ path, atMs, bytes, reason }: RetainedDataCopy): RetainedData {
  return { path, at_ms: atMs, bytes, reason };
}

function toInfo({ state, lagS, address, error }: ReplicationLink): ReplicationInfo {
  return { status: state, lag: lagS, peer: address, message: error };
}
