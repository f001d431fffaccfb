import { Type, type Static } from "typebox";

import { described, each, Integer, object, orNull, Text } from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import type { DurabilityStatus, SetBackup } from "#shared/contract/tarantool-orchestrator.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { RetainedDataCopy, EngineStatus, ReplicationLink } from "#shared/model/engine-status.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { mergeBackupStatuses } from "#shared/databases/backup-policy.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";

export interface HealthReport {
  of(uuid: string): NodeHealth;
  readonly statusOf: (uuid: string) => EngineStatus | undefined;
  /** Returns a replica set's backup status; null if backups are disabled or no node responds. */
  backups(set: Pick<ReplicaSet, "nodes">): SetBackup | null;
  /** A replica set's durability; null if the primary does not respond. `may_lose` is null if no replica does. */
  durability(set: Pick<ReplicaSet, "uuid" | "master" | "nodes" | "promise">): DurabilityStatus | null;
  replication(uuid: string, primary: string): Static<typeof ReplicationView> | null;
}

/** A node's live status. Fields are null if it is unreachable or does not report them. */
export const HEALTH = {
  status: described(orNull(Type.Literal("online")), "Null if the node is unreachable."),
  total_rps: orNull(Type.Number()),
};
/** Muster extension for databases. A `warning` does not stop the node from serving. The newest of `copies` is last. */
export const CONFIG_PROGRESS = {
  applied_version: described(orNull(Integer), "The topology version that the node has applied."),
  error: described(orNull(Text), "Why the node has not applied the latest topology version."),
  warning: Text,
  copies: described(
    Type.Array(object({ ...each("path reason", Text), ...each("at_ms bytes", Type.Number()) })),
    "Data retained from before the node was rebuilt.",
  ),
};
export const NodeHealth = object(HEALTH, CONFIG_PROGRESS);
export type NodeHealth = Static<typeof NodeHealth>;

/** A replication link, with Tarantool's field names. `status` is the engine's own state name; `lag` is in seconds. */
export const ReplicationView = object({
  status: Text,
  lag: orNull(Type.Number()),
  ...each("peer message", orNull(Text)),
});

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
    statusOf: (uuid) => byUuid.get(uuid),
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
    durability: ({ uuid: set, master, nodes, promise: durability }) => {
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
      return { wanted: durability ?? "fast", holds, may_lose: holds === "safe" ? 0 : least, unit, ...atPort };
    },
    replication: (uuid, primary) => {
      const links = byUuid.get(uuid)?.report?.replication ?? [];
      const link = links.find((one) => one.uuid === primary);
      return link === undefined ? null : toInfo(link);
    },
  };
}

function toRetainedData({ path, atMs, bytes, reason }: RetainedDataCopy) {
  return { path, at_ms: atMs, bytes, reason };
}

function toInfo({ state, lagS, address, error }: ReplicationLink): Static<typeof ReplicationView> {
  return { status: state, lag: lagS, peer: address, message: error };
}
