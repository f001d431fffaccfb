import { ENGINES } from "#shared/model/engine-kinds.ts";
import type { Position } from "#shared/model/engine-status.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { mayConfirmMore } from "./confirmations.ts";
import { compareData, contains, reaches, withPositions, type Positioned } from "./data-position.ts";
import { firstPrimary } from "./initial-primary.ts";
import { olderThan, rank, whyIneligible } from "./promotion-candidates.ts";
import {
  holdsData,
  isFailoverCandidate,
  isNamedByOperator,
  isUp,
  canBecomePrimary,
  setReplicaOf,
  wasKnownToPrimary,
  type PrimaryCommand,
  type PrimaryStep,
  type SetReplica,
  type SetView,
} from "./replica-set-view.ts";
import { ACTION_MS, BACKOFF_MS, LOAD_MS, REPORT_MS, RETURN_MS, STABLE_MS } from "./timing.ts";
import { intersectsEveryQuorum, majorityOf } from "./write-quorum.ts";
import { flawOf, isLoading } from "./readiness.ts";

/** A replica with data. `isCaughtUp`: it has reached the former primary's final position. */
type Candidate = Positioned & { readonly isCaughtUp: boolean };

/** Returns the next election step for a replica set that has no primary. */
export function electPrimary(view: SetView): PrimaryStep {
  const { master, replicas, quorum, reportOf } = view;
  const queryAll = { type: "ask", nodes: replicas.map(({ node }) => node) } as const;
  if (hasActiveFailsafeLease(view)) return queryAll;
  if (mayGetFailsafeLease(view)) return { ...queryAll, isUrgent: true };
  const isEarly = (node: string): boolean => quorum !== null && mayConfirmMore(master, reportOf(node));
  const step = electFromReports({ ...view, reportOf: (node) => (isEarly(node) ? null : reportOf(node)) });
  return step?.type === "ask" && step.nodes.some(isEarly) ? { ...step, isUrgent: true } : step;
}

function electFromReports(view: SetView): PrimaryStep {
  const { master, replicas } = view;
  const unreported = replicas.filter((replica) => lacksReport(view, replica));
  const queryAll = { type: "ask", nodes: replicas.map(({ node }) => node) } as const;
  const queryUnreported: PrimaryStep = { type: "ask", nodes: unreported.map(({ node }) => node) };
  const isExpected = (awaited: readonly SetReplica[]): boolean =>
    view.vacantMs < REPORT_MS && awaited.some((replica) => isAwaited(view, replica));
  if (master?.begun !== true)
    return isExpected(unreported) ? queryUnreported : electFirstPrimary(view, unreported, queryUnreported);
  if (isExpected(unreported.filter((replica) => isFailoverCandidate(view, master, replica))))
    return queryUnreported;
  if (!view.failover && waitsForFormer(view, master)) return queryUnreported;
  // A primary behind a blocked port is better than none.
  const mayMove = view.failover && view.quorum !== null;
  const blocked = (mayMove && view.reportOf(master.former ?? "")?.blockedPorts) || [];
  const mayBeBlocked = blocked.length > 0 && view.vacantMs >= ACTION_MS;
  return (
    electSuccessor(view, master, unreported, blocked) ??
    (mayBeBlocked ? electSuccessor(view, master, unreported, []) : null) ??
    queryAll
  );
}

/**
 * Takes the replica that provably contains the others. If none does, a set with a write quorum waits, and any other
 * takes the highest once waiting can no longer help. Returns null to wait.
 *
 * @param blocked The nodes that other replicas cannot connect to.
 */
function electSuccessor(
  view: SetView,
  primary: Primary,
  unreported: readonly SetReplica[],
  blocked: readonly string[],
): PrimaryCommand | null {
  const { vacantMs, quorum } = view;
  const formerReport = view.reportOf(primary.former ?? "");
  const mayHaveData = view.replicas.filter((replica) => {
    const report = view.reportOf(replica.node);
    return report === null || unreported.includes(replica) || holdsData(report, replica.engine);
  });
  // A stuck, blocked or flawed replica cannot be promoted, but its position still shows which writes it has confirmed.
  const witnesses = candidatesOf(view, primary);
  const sound = mayHaveData.filter(({ node }) => {
    const report = view.reportOf(node);
    return report === null || flawOf(report) === null;
  });
  const mayServe = ({ node, report }: Candidate): boolean =>
    flawOf(report) === null || sound.length === 0 || isNamedByOperator(view, primary, node);
  const all = witnesses.filter(
    (one) => one.report.stuck !== true && !blocked.includes(one.node) && mayServe(one),
  );
  // An empty replica is never chosen while another may have data, since replication would wipe that.
  if (mayHaveData.length === 0 && all.length === 0 && primary.former !== null && formerReport !== null) {
    // On another host than before, the former primary is empty because its data was lost.
    if (setReplicaOf(view, primary.former)?.peer !== primary.host) return null;
    return grant(view, primary.former, formerReport.position, "no replica has data");
  }
  const eligible = eligibleAmong(view, primary, all, sound.length === 0 ? mayHaveData : sound);
  const [highest] = eligible;
  if (highest === undefined) return null;
  const elect = (one: Candidate, reason: string, target = one) =>
    grant(view, one.node, target.report.position, reason);
  // The former primary's last writes may still be in flight, unless they are stuck in its queue or behind its port.
  const canSend = formerReport?.stuck !== true && blocked.length === 0;
  const canReceive = (highest.report.confirmsFrom ?? 0) <= (primary.writer?.term ?? 0);
  const isInFlight = primary.position !== null && !highest.isCaughtUp && canSend && canReceive;
  if (isInFlight && vacantMs < BACKOFF_MS) return null;
  if (quorum === null) {
    if (mayBeOutdone(view, primary, highest, unreported)) return null;
    // Catching up from a flawed replica gets one attempt, since a `fast` set prefers to be available.
    const isFirstAttempt = primary.former === primary.writer?.node;
    const flawed = witnesses.find((one) => !mayServe(one) && compareData(one, highest) > 0);
    return elect(
      highest,
      "it has the most data of the available replicas",
      isFirstAttempt ? flawed : undefined,
    );
  }
  const hasAllOf = (one: Candidate, recorded = Infinity): boolean =>
    // A lone primary has yet to rely on the replicas that were added to it.
    (recorded === 1 && one.node === primary.writer?.node) ||
    coversAll(
      { ...view, quorum: Math.min(quorum, recorded) },
      primary,
      // A primary that is alone, as after a restore, may have no position to prove anything with.
      witnesses.length === 1 && one.node === primary.former
        ? all
        : witnesses.filter((other) => contains(one, other)),
    );
  const hasAll = (one: Candidate): boolean =>
    one.isCaughtUp ||
    // An outage can interrupt the full syncs of all replicas, which leaves the primary's disk as the only copy.
    (isLastWriter(one, primary) && mayHaveData.every(({ node }) => node === one.node)) ||
    (hasAllOf(one, primary.readiness?.quorum) &&
      (primary.formerQuorum === undefined || hasAllOf(one, primary.formerQuorum)));
  const reports = view.replicas.map(({ node }) => ({ report: view.reportOf(node) }));
  const complete = eligible.filter(hasAll);
  const readable = complete.find((one) => olderThan(one, reports) === undefined);
  const proven = readable ?? complete[0];
  // Replicas that restarted need a full sync, which a newer primary cannot give them.
  if (proven !== undefined && proven !== readable && mayBeOutdone(view, primary, proven, unreported))
    return null;
  if (proven !== undefined) return elect(proven, "it has every acknowledged write");
  // A replica that may not be promoted can still pass its writes on.
  const holder = witnesses.find((one) => one.isExact && !blocked.includes(one.node) && hasAll(one));
  if (holder !== undefined)
    return elect(highest, "it can catch up from a replica with every acknowledged write", holder);
  const named = eligible.find(({ node }) => isNamedByOperator(view, primary, node));
  return named === undefined ? null : elect(named, "an operator forced its promotion");
}

/** Whether a replica was the last primary to acknowledge writes, and still has that term's data. */
function isLastWriter({ node, engine, term, isSource }: Candidate, { writer }: Primary): boolean {
  if (!ENGINES[engine].comparator.survivesCrash) return isSource;
  return node === writer?.node && term >= (writer.timeline ?? writer.term);
}

/** Whether the set has none of the replicas that its last primary knew. None of them can then extend its lease. */
function isRenewed(view: SetView, { former, among = [] }: Primary): boolean {
  return [former ?? "", ...among].every((node) => setReplicaOf(view, node) === undefined);
}

/** Returns the replicas whose data counts, the most advanced first. `rank` breaks ties. */
function candidatesOf(view: SetView, primary: Primary): readonly Candidate[] {
  const reported = view.replicas.flatMap((replica) => {
    const report = view.reportOf(replica.node);
    const change = { type: "failover", isForced: isNamedByOperator(view, primary, replica.node) } as const;
    if (report === null) return [];
    const { stuck: _, ...unstuck } = report;
    if (whyIneligible({ ...replica, report: unstuck }, change) !== null) return [];
    const isCaughtUp = primary.position !== null && reaches({ ...replica, report }, primary.position);
    return isCaughtUp || holdsData(report, replica.engine) ? [{ ...replica, report, isCaughtUp }] : [];
  });
  return rank(withPositions(reported, primary), view, primary.former).toSorted(
    (a, b) => Number(b.isCaughtUp) - Number(a.isCaughtUp) || compareData(b, a),
  );
}

/** A replica that is not recorded as in sync qualifies if it is ahead of all that are, or if they are all empty. */
function eligibleAmong(
  view: SetView,
  primary: Primary,
  all: readonly Candidate[],
  mayHaveData: readonly SetReplica[],
): readonly Candidate[] {
  const recorded = all.filter((one) => isFailoverCandidate(view, primary, one));
  if (view.replicas.some((one) => lacksReport(view, one))) return recorded;
  if (recorded.length === 0 && mayHaveData.some((one) => isFailoverCandidate(view, primary, one))) return [];
  const { synced: _, ...unrecorded } = primary;
  const isAhead = (one: Candidate): boolean =>
    recorded.every(
      (other) =>
        compareData(one, other) > 0 && (one.term > other.term || reaches(one, other.report.position)),
    );
  return all.filter(
    (one) => recorded.includes(one) || (isFailoverCandidate(view, unrecorded, one) && isAhead(one)),
  );
}

/** Whether to wait for an absent or loading replica, because a restart may have cost the candidate writes. */
function mayBeOutdone(
  view: SetView,
  primary: Primary,
  { node, report, isExact, isTermExact }: Candidate,
  unreported: readonly SetReplica[],
): boolean {
  const { vacantMs, configuredPrimary } = view;
  // Only a switchover that was requested after the primary was lost ends the wait.
  if (configuredPrimary !== primary.former && isNamedByOperator(view, primary, configuredPrimary))
    return false;
  const isRecent = node === primary.former || report.uptimeS * 1000 < STABLE_MS + vacantMs;
  const hasLostPosition = !isExact && !isTermExact;
  const isAsLoaded = report.restored === true || hasLostPosition || (report.reloaded === true && isRecent);
  return unreported.some((one) => {
    if (!isFailoverCandidate(view, primary, one)) return false;
    if (!isUp(view, one) || !isLoading(view.reportOf(one.node))) return isAsLoaded && vacantMs < RETURN_MS;
    // A restarted candidate may have caught up only with a former primary that has lost writes too.
    return (isAsLoaded || (isRecent && one.node !== primary.former)) && vacantMs < LOAD_MS;
  });
}

/** Whether the nodes together hold every acknowledged write, under the current and last primary's membership. */
function coversAll(
  { replicas, quorum, reportOf, predatesRestore }: SetView,
  primary: Primary,
  responders: readonly Candidate[],
): boolean {
  const responds = (node: string | null): boolean => responders.some((one) => one.node === node);
  // A replica that has yet to get its data has confirmed no write. An empty one may instead have lost its disk, so it
  // counts only if it is new, or beside the former primary.
  const unsynced = replicas.filter(({ node, engine }) => {
    const report = reportOf(node);
    if (report === null) return predatesRestore(node);
    const mayHaveSynced = primary.synced?.includes(node) ?? primary.writer !== undefined;
    const isNew = primary.readiness?.joining.includes(node) === true;
    const isEmpty = !holdsData(report, engine) && !isLoading(report);
    return isEmpty && !mayHaveSynced && (isNew || responds(primary.former));
  });
  const now = replicas.map(({ node }) => node);
  const before = primary.among && [...primary.among, ...(primary.former === null ? [] : [primary.former])];
  return [now, before ?? now].every((nodes) => {
    const covered = nodes.filter(
      (node) => responds(node) || unsynced.some((one) => one.node === node),
    ).length;
    return intersectsEveryQuorum(covered, nodes.length, Math.min(quorum ?? 1, majorityOf(nodes.length)));
  });
}

/** Promotes the node that receives a restored backup, as soon as it has loaded the data. */
export function grantAfterRestore(view: SetView, node: string): PrimaryStep {
  const report = view.reportOf(node);
  const isLoaded = report !== null && !isLoading(report);
  const { master } = view;
  const isKnown = master === null || wasKnownToPrimary(master, node) || isRenewed(view, master);
  if (!isLoaded || !isKnown || setReplicaOf(view, node) === undefined) return { type: "ask", nodes: [node] };
  return {
    ...grant(view, node, report.position, "it has loaded the restored backup"),
    version: view.version,
  };
}

/** Returns whether the former primary may still write under a failsafe lease, so positions are not final. */
function hasActiveFailsafeLease({ master, replicas, reportOf }: SetView): boolean {
  return master?.released === false && replicas.some(({ node }) => reportOf(node)?.agreed === true);
}

/** Returns whether no grantor had learned of the former primary's release when it reported. */
function mayGetFailsafeLease({ master, reportOf }: SetView): boolean {
  if (master?.released !== false) return false;
  const reports = master.among?.flatMap((node) => reportOf(node) ?? []) ?? [];
  return reports.length > 0 && reports.every(({ refusesBelow = Infinity }) => refusesBelow < master.term);
}

function electFirstPrimary(
  view: SetView,
  unreported: readonly SetReplica[],
  queryUnreported: PrimaryStep,
): PrimaryStep {
  const { master, replicas, configuredPrimary, failover, reportOf } = view;
  const responsive = replicas.filter((replica) => !unreported.includes(replica));
  const candidates = responsive.flatMap((replica) => {
    const { node, engine } = replica;
    const { position = "", history = [] } = reportOf(node) ?? {};
    if (history.length === 0 && !canBecomePrimary(view, replica)) return [];
    return [{ node, history, progress: ENGINES[engine].comparator.progress(position) }];
  });
  const first = firstPrimary(candidates, configuredPrimary);
  if (first.type === "rivals") return first;
  const node =
    first.type === "chosen" ? first.node : failover ? substituteAmong(view, responsive) : undefined;
  if (node === undefined) return queryUnreported;
  return grant(view, node, master?.position ?? null, "the replica set is new");
}

/**
 * Chooses a first primary in place of the configured one, once the replicas on live hosts have started. The configured
 * one would take over as soon as it starts, and an older one can never get its first sync from a newer engine.
 */
function substituteAmong(view: SetView, responsive: readonly SetReplica[]): string | undefined {
  const isStarting = view.replicas.some((replica) => isUp(view, replica) && !responsive.includes(replica));
  if (isStarting && view.vacantMs < STABLE_MS) return undefined;
  const replicas = responsive.map((replica) => ({ ...replica, report: view.reportOf(replica.node) }));
  const eligible = replicas.filter((one) => canBecomePrimary(view, one));
  return (eligible.find((one) => olderThan(one, replicas) === undefined) ?? eligible[0])?.node;
}

/** A node that is still loading its data counts as not having reported. */
function lacksReport({ reportOf }: SetView, { node }: SetReplica): boolean {
  const report = reportOf(node);
  return report === null || isLoading(report);
}

/**
 * Returns whether to wait for a node's report. The former primary is awaited only if it confirmed its release. It is
 * asked just once, and only if it left no final position, if a crash erases its position or its recovery is not needed.
 */
function isAwaited(view: SetView, replica: SetReplica): boolean {
  const { master } = view;
  if (!isUp(view, replica)) return false;
  if (replica.node !== master?.former) return true;
  const mayBeAhead = master.position === null && view.isPending(replica.node);
  const { comparator, hasTimelines } = ENGINES[replica.engine];
  // The other replicas prove every acknowledged write, and a rewind undoes the rest.
  const isNeeded = !hasTimelines || view.quorum === null;
  return master.released && ((comparator.survivesCrash && isNeeded) || mayBeAhead);
}

function grant(view: SetView, node: string, position: Position | null, reason: string): PrimaryCommand {
  const { master, replicaset, configuredPrimary, version } = view;
  const isFollowed = configuredPrimary === node || configuredPrimary === master?.former;
  return {
    type: "master.grant",
    replicaset,
    term: master?.term ?? 0,
    node,
    position,
    reason,
    version: isFollowed ? version : (master?.version ?? 0),
  };
}

/** Without automatic failover, waits for the former primary's position unless an operator names another node. */
function waitsForFormer(view: SetView, { former, next, version }: Primary): boolean {
  const isRequested = next !== null || (view.version > version && view.configuredPrimary !== former);
  return former !== null && view.reportOf(former) === null && !isRequested;
}
