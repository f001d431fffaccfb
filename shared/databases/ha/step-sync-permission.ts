import { canRead, releaseName } from "#shared/databases/data-formats.ts";
import type { SyncPermission } from "#shared/databases/desired-state.ts";
import { isStreaming, type EngineReport } from "#shared/model/engine-status.ts";
import { isLoading } from "./readiness.ts";
import type { Observation, State, Step } from "./step-types.ts";
import { LAG_MS } from "./timing.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { ENGINE_LOGIC } from "#shared/databases/engines/engine-logic.ts";

// A full sync from a primary with a newer data format empties the replica. So a replica connects to such a primary only
// for a partial sync, which lets it catch up and take the role over.

export function syncPermissionOf({ state, engine, local, nowMs }: Step, upstream: string): SyncPermission {
  if (!ENGINES[engine].replicatesInOwnFormat || upstream === local.uuid) return "granted";
  const { report: own, config } = state;
  const { report: theirs = null, askedMs = -Infinity } = state.peers[upstream] ?? {};
  if (own === null || theirs === null || nowMs - askedMs > LAG_MS) return "unchanged";
  if (canRead(engine, own, theirs)) return "granted";
  const canContinue = !isLoading(own) && ENGINE_LOGIC[engine].canSyncPartially(own, theirs);
  return config.starts === 0 && !isLinked(own, upstream) && canContinue ? "granted" : "denied";
}

/** Queries the primary after each report in which the replica may be about to reconnect. */
export function watchUpstream({ state, engine, local, assignment, start }: Step): void {
  const node = local.follows?.master ?? "";
  const { report: own, reportMs, peers } = state;
  if (!ENGINES[engine].replicatesInOwnFormat || own === null || assignment?.others.includes(node) !== true)
    return;
  const { report: theirs = null, askedMs = -Infinity } = peers[node] ?? {};
  const isSettled =
    isLinked(own, node) && own.isSyncPaused !== true && theirs !== null && canRead(engine, own, theirs);
  if (!isSettled && reportMs > askedMs) start({ type: "queryPeer", node, own: null });
}

/** Whether a peer's new report calls for reconfiguring the replica. */
export function hasSyncPermissionChanged(now: Step, node: string): boolean {
  const { report } = now.state;
  if (node !== now.local.follows?.master || report === null) return false;
  return syncPermissionOf(now, node) === (report.isSyncPaused === true ? "granted" : "denied");
}

/** Says what to upgrade, if a replica cannot load the data of its working primary. */
export function describeNewerPrimary(
  engine: EngineKind,
  { report: own, peers }: Readonly<State>,
  { follows }: Observation["local"],
  set: ReplicaSet | undefined,
): string | null {
  const theirs = peers[follows?.master ?? ""]?.report;
  if (own?.isSyncPaused !== true || theirs?.takesWrites !== true || canRead(engine, own, theirs)) return null;
  return describeUnreadable(engine, own, theirs, set);
}

export function describeUnreadable(
  engine: EngineKind,
  own: EngineReport,
  theirs: EngineReport,
  set: ReplicaSet | undefined,
): string {
  const [old, newer] = [own, theirs].map((release) => releaseName(engine, release));
  return `this replica runs ${old} and cannot load the data of its primary, which runs ${newer}, so it refuses a full sync and keeps its data; install ${newer} on its host, and run \`muster databases upgrade ${set?.name ?? set?.uuid}\``;
}

function isLinked({ replication }: EngineReport, upstream: string): boolean {
  return isStreaming(replication.find(({ uuid }) => uuid === upstream));
}
