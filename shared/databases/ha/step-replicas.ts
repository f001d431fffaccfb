import { canFollow } from "#shared/databases/data-formats.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { shareHistory } from "#shared/model/replication-positions.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import type { Primary, Readiness } from "#shared/registry/records/replica-set-primary.ts";
import { flawOf, hasCaughtUp, whyNotReady } from "./readiness.ts";
import type { Result, Step, Tenure } from "./step-types.ts";
import { LAG_MS, POLL_MS, RETRY_MS } from "./timing.ts";
import { nextQuorum } from "./write-quorum.ts";

// A primary's agent watches the replicas, and records their state in the registry.

/** Under steady writes a replica never has the very last one, so the position of the previous query counts too. */
export function recordReplica(
  { state, engine, nowMs }: Step,
  tenure: Tenure,
  { node, own, value = null }: Extract<Result, { type: "queryPeer" }>,
): void {
  if (tenure.caughtUpMs === null || own === null) return;
  const { own: earlier = null, askedMs = 0 } = state.peers[node] ?? {};
  if (hasCaughtUp(engine, value, own)) tenure.caughtUpMs = { ...tenure.caughtUpMs, [node]: nowMs };
  else if (earlier !== null && askedMs >= tenure.sinceMs && hasCaughtUp(engine, value, earlier))
    tenure.caughtUpMs = { ...tenure.caughtUpMs, [node]: Math.max(askedMs, tenure.caughtUpMs[node] ?? 0) };
}

/** A committed announcement supersedes the earlier ones, so a replica that has left need not grant leases any more. */
export function recordAnnouncement(
  tenure: Tenure,
  { command, failure }: Extract<Result, { type: "submit" }>,
): void {
  if (command.type === "master.synced" && command.term === tenure.held.term && failure === undefined)
    tenure.announced = [...command.among];
}

/** Records which replicas are in sync, and so could replace the primary, and which of those are ready. */
export function announceReplicas(now: Step, record: Primary, tenure: Tenure, own: EngineReport): void {
  const { state, nowMs, start } = now;
  const { replicaset, term } = record;
  const among = [...(now.assignment?.others ?? [])];
  // The replicas that were in sync with the previous primary get time to prove that they still are.
  const caughtUpMs = (tenure.caughtUpMs ??= Object.fromEntries(
    (record.synced ?? among).map((node) => [node, nowMs]),
  ));
  // A replica is classified as of its last query, so that a stall of this host does not count as lag.
  const askedMs = (node: string): number => state.peers[node]?.askedMs ?? -Infinity;
  const isInSync = (node: string): boolean =>
    node in caughtUpMs && (state.peers[node]?.respondedMs ?? 0) - (caughtUpMs[node] ?? 0) <= LAG_MS;
  const retained = tenure.dataPath?.isPending === true ? (record.synced ?? []) : [];
  const nodes = among.filter((node) => isInSync(node) || retained.includes(node));
  const readiness = readinessOf(now, record, tenure, nodes);
  const formerQuorum = formerQuorumOf(now, record, tenure, readiness.quorum);
  for (const node of among) {
    const isSettled =
      (caughtUpMs[node] ?? -Infinity) >= askedMs(node) &&
      readiness.ready.includes(node) &&
      formerQuorum === undefined;
    if (state.reportMs - askedMs(node) > (isSettled ? POLL_MS : 0)) start({ type: "queryPeer", node, own });
  }
  // From this position, Redis replicas learn which replication id belongs to the term.
  const { comparator } = ENGINES[now.engine];
  const isRecorded = record.began !== undefined && shareHistory(comparator, own.position, record.began.at);
  const needsStart = !comparator.survivesCrash && comparator.progress(own.position) > 0 && !isRecorded;
  if (
    !needsStart &&
    formerQuorum === record.formerQuorum &&
    summaryOf({ synced: nodes, among, readiness }) === summaryOf(record)
  )
    return;
  const details = {
    ...(needsStart && { began: own.position }),
    readiness,
    ...(formerQuorum !== undefined && { former_quorum: formerQuorum }),
  };
  const command = { type: "master.synced", replicaset, term, nodes, among, ...details } as const;
  if (start({ type: "submit", command })) tenure.announced = [...new Set([...tenure.announced, ...among])];
}

/**
 * Whether a failover has left a primary with a ready replica that could not load its data. The former primary
 * does not count: a rolling upgrade ends with a switchover from the last old replica.
 */
export function hasOlderReplica({ state, engine }: Step, record: Primary, own: EngineReport): boolean {
  return (record.readiness?.ready ?? []).some((node) => {
    const report = state.peers[node]?.report ?? null;
    return node !== record.former && report !== null && !canFollow(engine, report, own);
  });
}

function readinessOf(now: Step, record: Primary, tenure: Tenure, synced: readonly string[]): Readiness {
  const { state, registry, local } = now;
  const among = now.assignment?.others ?? [];
  const before = record.readiness;
  const wasReady = (node: string): boolean => (before?.ready ?? record.synced)?.includes(node) === true;
  const confirming = synced.filter((node) => {
    const { report = null, askedMs = -Infinity } = state.peers[node] ?? {};
    const obstacle = whyNotReady(askedMs < tenure.sinceMs ? null : report);
    // A restarting agent or a change of the primary must not move the read port's connections.
    return obstacle === null || (obstacle.state === "unreachable" && wasReady(node));
  });
  const sound = confirming.filter((node) => {
    const report = state.peers[node]?.report ?? null;
    return report === null || flawOf(report) === null;
  });
  // A replica can have every write, and still be far behind in applying them.
  const current = sound.filter((node) => {
    const lagS = state.report?.replication.find(({ uuid }) => uuid === node)?.lagS ?? 0;
    return lagS * 1000 <= (wasReady(node) ? LAG_MS : POLL_MS);
  });
  const ready = current.length > 0 ? current : sound;
  const isNew = (node: string): boolean =>
    before !== undefined && (before.joining.includes(node) || record.among?.includes(node) === false);
  const joining = among.filter((node) => isNew(node) && !confirming.includes(node));
  if (appliedSetOf(registry, local.uuid)?.promise !== "safe") return { ready, joining };
  return { ready, joining, quorum: nextQuorum(before?.quorum, among.length + 1, joining.length) };
}

/** A replica that was ready a moment ago may lack the last writes that the lower quorum acknowledged. */
function formerQuorumOf(
  { state, engine }: Step,
  { readiness, formerQuorum, among = [] }: Primary,
  tenure: Tenure,
  quorum: number | undefined,
): number | undefined {
  const lowest = formerQuorum ?? readiness?.quorum ?? Infinity;
  if (quorum === undefined || lowest >= quorum) {
    tenure.raised = null;
    return undefined;
  }
  const { report, reportMs, config, peers } = state;
  // The proxies enforce Redis's quorum, and may learn of it a little later.
  const isEnforced = config.enforced?.quorum === quorum && reportMs > config.enforced.sinceMs + RETRY_MS;
  if (report === null || !isEnforced) return lowest;
  const raised = tenure.raised?.quorum === quorum ? tenure.raised : { quorum, position: report.position };
  tenure.raised = raised;
  const holders = among.filter((node) => {
    const theirs = peers[node]?.report ?? null;
    return theirs?.lacksAof !== true && hasCaughtUp(engine, theirs, raised);
  });
  return holders.length + 1 >= quorum ? undefined : lowest;
}

function summaryOf({ synced, among, readiness }: Pick<Primary, "synced" | "among" | "readiness">): string {
  return JSON.stringify([synced, among, readiness?.ready, readiness?.joining, readiness?.quorum]);
}
