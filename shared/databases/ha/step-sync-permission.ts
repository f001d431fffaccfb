import { canRead, releaseName } from "#shared/databases/data-formats.ts";
import type { SyncPermission } from "#shared/databases/desired-state.ts";
import { isStreaming, type EngineReport } from "#shared/model/engine-status.ts";
import { allowsPartialSync } from "#shared/model/replication-positions.ts";
import { isLoading } from "./readiness.ts";
import type { Observation, State, Step } from "./step-types.ts";
import { LAG_MS } from "./timing.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";

// A full sync from a Redis with a newer data format empties the replica. So a replica connects to such a primary only
// for a partial sync, which lets it catch up and take the role over.

export function syncPermissionOf({ state, engine, local, nowMs }: Step, upstream: string): SyncPermission {
  if (!ENGINES[engine].replicatesInOwnFormat || upstream === local.uuid) return "granted";
  const { report: own, config } = state;
  const { report: theirs = null, askedMs = -Infinity } = state.peers[upstream] ?? {};
  if (own === null || theirs === null || nowMs - askedMs > LAG_MS) return "unchanged";
  if (canRead(engine, own, theirs)) return "granted";
  return config.starts === 0 && !isLinked(own, upstream) && canContinue(own, theirs) ? "granted" : "denied";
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
  { report: own, peers }: Readonly<State>,
  { follows }: Observation["local"],
  set: ReplicaSet | undefined,
): string | null {
  const theirs = peers[follows?.master ?? ""]?.report;
  if (own?.isSyncPaused !== true || theirs?.takesWrites !== true || canRead("redis", own, theirs))
    return null;
  return describeUnreadable(own, theirs, set);
}

export function describeUnreadable(
  own: EngineReport,
  theirs: EngineReport,
  set: ReplicaSet | undefined,
): string {
  const [old, newer] = [own, theirs].map((release) => releaseName("redis", release));
  return `this replica runs ${old} and cannot load the data of its primary, which runs ${newer}, so it refuses a full sync and keeps its data; install ${newer} on its host, and run \`muster databases upgrade ${set?.name ?? set?.uuid}\``;
}

function isLinked({ replication }: EngineReport, upstream: string): boolean {
  return isStreaming(replication.find(({ uuid }) => uuid === upstream));
}

function canContinue(own: EngineReport, primary: EngineReport): boolean {
  return own.backlogFrom !== undefined && !isLoading(own) && allowsPartialSync(primary, own.position);
}
