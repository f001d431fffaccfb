import { rank, whyIneligible } from "./promotion-candidates.ts";
import { firstPrimary } from "./initial-primary.ts";
import type { EngineReport, Position } from "#shared/model/engine-status.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { shareHistory, UNWRITTEN_BYTES } from "#shared/model/replication-positions.ts";
import { intersectsEveryQuorum, majorityOf } from "./write-quorum.ts";
import {
  compareRanks,
  holdsData,
  isFailoverCandidate,
  isNamedByOperator,
  isUp,
  canBecomePrimary,
  setMemberOf,
  type PrimaryCommand,
  type PrimaryStep,
  type SetMember,
  type SetView,
} from "./replica-set-view.ts";

/** How long an election waits for the positions of nodes whose hosts are alive. */
export const REPORTS_MS_MAX = 2000;
/** How long an election waits for a replica to reach the former primary's final position. */
export const CATCH_UP_MS_MAX = 30_000;
/**
 * How long an election waits for unresponsive nodes when all others have restarted, as after a power cut. They may hold
 * writes that the others lost.
 */
export const RETURN_MS_MAX = 15_000;
/** Uptime after which a restarted replica is assumed to have recovered the data it lost. */
const CAUGHT_UP_S = 60;
/** Data timestamps closer than this count as simultaneous, to allow for clock skew. */
const SAME_TIME_MS = 5000;
/** Maximum ratio of write confirmation traffic to writes. That traffic advances positions but is not persisted. */
const CONFIRMATION_OVERHEAD_MAX = 8;
/** Bytes that a data file may hold beyond the replication stream, for selecting the logical database. */
const UNSENT_BYTES = 128;

/** Returns the next election step for a replica set that has no primary. */
export function electPrimary(view: SetView): PrimaryStep {
  const { master, reportOf } = view;
  if (master === null || reportOf(master.former ?? "")?.stuck !== true) return runElection(view);
  // Writes held only by a stuck primary were never acknowledged and may never replicate; do not wait for them.
  const isShared = respondersOf(view, master).some(({ isCaughtUp }) => isCaughtUp);
  return runElection(isShared ? view : { ...view, master: { ...master, position: null } });
}

function runElection(view: SetView): PrimaryStep {
  const { master, setMembers } = view;
  const unreported = setMembers.filter((member) => lacksReport(view, member));
  const queryAll: PrimaryStep = { type: "ask", nodes: setMembers.map(({ node }) => node) };
  const queryUnreported: PrimaryStep = { type: "ask", nodes: unreported.map(({ node }) => node) };
  const isExpected = (awaited: readonly SetMember[]): boolean =>
    view.vacantMs < REPORTS_MS_MAX && awaited.some((member) => isAwaited(view, member));
  if (hasActiveFailsafeLease(view)) return queryAll;
  if (master?.begun !== true)
    return isExpected(unreported) ? queryUnreported : electFirstPrimary(view, unreported, queryUnreported);
  if (isExpected(unreported.filter((member) => isFailoverCandidate(view, master, member))))
    return queryUnreported;
  if (!view.failover && waitsForFormer(view, master)) return queryUnreported;
  const responders = respondersOf(view, master);
  const chosen = mostAdvanced(view, master, { responders, isComplete: unreported.length === 0 });
  if (chosen === undefined) return queryAll;
  // After a power loss, the chosen node may lack writes held by the former primary or an unreachable replica.
  const mayBeOutdone =
    mayHaveLostTail(view, chosen) && unreported.some((member) => isFailoverCandidate(view, master, member));
  if (mayBeOutdone && view.vacantMs < RETURN_MS_MAX && !isSwitchoverRequested(view, master)) return queryAll;
  // The former primary's last writes may still be in flight.
  if (!chosen.isCaughtUp && master.position !== null && view.vacantMs < CATCH_UP_MS_MAX) return queryAll;
  if (view.quorum === null || chosen.isCaughtUp) return grant(view, chosen.node, chosen.report.position);
  const named = responders.find(
    (one) =>
      isNamedByOperator(view, master, one.node) && isFailoverCandidate(view, master, one) && hasData(one),
  );
  const otherwise = named === undefined ? queryAll : grant(view, named.node, named.report.position);
  return grantWithAcknowledgedWrites(view, master, { chosen, responders }) ?? otherwise;
}

function mayHaveLostTail({ master, quorum }: SetView, { node, report }: Candidate): boolean {
  if (report.restored === true) return true;
  // With a write quorum, each write is on disk before it is acknowledged.
  if (report.reloaded !== true || quorum !== null) return false;
  return node === master?.former || report.uptimeS < CAUGHT_UP_S;
}

/** Returns a promotion that preserves every quorum-acknowledged write, or null if that is not yet certain. */
function grantWithAcknowledgedWrites(
  view: SetView,
  primary: Primary,
  { chosen, responders }: { readonly chosen: Candidate; readonly responders: readonly Candidate[] },
): PrimaryCommand | null {
  const byPosition = grant(view, chosen.node, (furthest(responders) ?? chosen).report.position);
  const certain = responders.filter(hasExactPosition);
  const isCertain = coversAll(view, primary, certain) || coversAll(view, primary, [chosen]);
  if (isCertain || isNamedByOperator(view, primary, chosen.node)) return byPosition;
  if (!coversAll(view, primary, responders)) return null;
  // Too many nodes restarted to determine which has the last writes. The primary that acknowledged them had each on
  // disk first.
  const member = view.setMembers.find(({ node }) => node === (primary.writer?.node ?? primary.former));
  if (member !== undefined && lacksReport(view, member)) return null;
  const last = responders.find(({ node }) => node === member?.node);
  const hasAll =
    last !== undefined &&
    hasData(last) &&
    isFailoverCandidate(view, primary, last) &&
    !isOutdated(last, responders);
  return hasAll ? grant(view, last.node, last.report.position) : byPosition;
}

function hasExactPosition(one: Candidate): boolean {
  return ENGINES[one.engine].comparator.survivesCrash || isUninterrupted(one) || one.report.isAll === true;
}

/** Returns whether the last primary came back with an older state of its disk. */
function isOutdated(last: Candidate, responders: readonly Candidate[]): boolean {
  const { progress } = ENGINES[last.engine].comparator;
  const { position, atMost } = last.report;
  const beyond = atMost === undefined ? Infinity : progress(atMost) - progress(position);
  const end = progress(position) + CONFIRMATION_OVERHEAD_MAX * beyond;
  return isOlder(last, responders) || responders.some((one) => one.progress > end);
}

/** Whether a node's data is clearly older than another's. A node that ran briefly may have no timestamp. */
function isOlder({ report: { dataAt: own = Infinity } }: Candidate, others: readonly Candidate[]): boolean {
  return others.some(({ report: { dataAt = 0 } }) => dataAt - own > SAME_TIME_MS);
}

/** Whether the nodes together hold every acknowledged write, under the current and last primary's membership. */
function coversAll(
  { setMembers, quorum }: SetView,
  primary: Primary,
  responders: readonly Candidate[],
): boolean {
  const now = setMembers.map(({ node }) => node);
  const before = primary.among && [...primary.among, ...(primary.former === null ? [] : [primary.former])];
  return [now, before ?? now].every((nodes) => {
    const covered = responders.filter((one) => nodes.includes(one.node) && hasData(one)).length;
    return intersectsEveryQuorum(covered, nodes.length, Math.min(quorum ?? 1, majorityOf(nodes.length)));
  });
}

/** Promotes the node that receives a restored backup, as soon as it has loaded the data. */
export function grantAfterRestore(view: SetView, node: string): PrimaryStep {
  const report = view.reportOf(node);
  const isLoaded = report !== null && report.history?.length !== 0;
  // The former primary may still run on a failsafe lease, so members unknown to it cannot be promoted.
  const { released = false, among } = view.master ?? {};
  const isKnown = released || node === view.master?.former || (among?.includes(node) ?? true);
  if (!isLoaded || !isKnown || setMemberOf(view, node) === undefined) return { type: "ask", nodes: [node] };
  return { ...grant(view, node, report.position), version: view.version };
}

/** Returns whether the former primary may still write under a failsafe lease, so positions are not final. */
function hasActiveFailsafeLease({ master, setMembers, reportOf }: SetView): boolean {
  return master?.released === false && setMembers.some(({ node }) => reportOf(node)?.agreed === true);
}

function electFirstPrimary(
  view: SetView,
  unreported: readonly SetMember[],
  queryUnreported: PrimaryStep,
): PrimaryStep {
  const { master, setMembers, configuredPrimary, failover, reportOf } = view;
  const responsive = setMembers.filter((member) => !unreported.includes(member));
  const candidates = responsive.flatMap((member) => {
    const { node, engine } = member;
    const { position = "", history = [] } = reportOf(node) ?? {};
    if (history.length === 0 && !canBecomePrimary(view, member)) return [];
    return [{ node, history, progress: ENGINES[engine].comparator.progress(position) }];
  });
  const first = firstPrimary(candidates, configuredPrimary);
  if (first.type === "rivals") return first;
  if (first.type === "chosen") return grant(view, first.node, master?.position ?? null);
  const [other] = candidates;
  return !failover || other === undefined
    ? queryUnreported
    : grant(view, other.node, master?.position ?? null);
}

/** A node that is still loading its data counts as not having reported. */
function lacksReport({ reportOf }: SetView, { node }: SetMember): boolean {
  const report = reportOf(node);
  return report === null || report.history?.length === 0;
}

/**
 * Returns whether to wait for a node's report. The former primary is awaited only if it confirmed its release and its
 * position survives a crash.
 */
function isAwaited(view: SetView, member: SetMember): boolean {
  const { master } = view;
  const isFormer = member.node === master?.former;
  return (
    isUp(view, member) && !(isFormer && !(master.released && ENGINES[member.engine].comparator.survivesCrash))
  );
}

function grant(view: SetView, node: string, position: Position | null): PrimaryCommand {
  const { master, replicaset, configuredPrimary, version } = view;
  const isFollowed = configuredPrimary === node || configuredPrimary === master?.former;
  return {
    type: "master.grant",
    replicaset,
    term: master?.term ?? 0,
    node,
    position,
    version: isFollowed ? version : (master?.version ?? 0),
  };
}

/** Without automatic failover, waits for the former primary's position unless an operator names another node. */
function waitsForFormer(view: SetView, primary: Primary): boolean {
  const { former } = primary;
  return former !== null && view.reportOf(former) === null && !isSwitchoverRequested(view, primary);
}

function isSwitchoverRequested(
  { version, configuredPrimary }: SetView,
  { former, next, version: followed }: Primary,
): boolean {
  return next !== null || (version > followed && configuredPrimary !== former);
}

function hasData({ report, engine, isCaughtUp }: Candidate): boolean {
  return isCaughtUp || holdsData(report, engine);
}

interface Candidate extends SetMember {
  readonly report: EngineReport;
  /** Whether the node has reached the former primary's final reported position. */
  readonly isCaughtUp: boolean;
  /** Whether the node has writes from the last primary. Null if its position is inconclusive. */
  readonly hasFollowed: boolean | null;
  /** Replication progress, excluding writes that a primary made after being deposed. */
  readonly progress: number;
}

/** Returns the nodes that have reported for a primary election, except diverged or stuck ones. */
function respondersOf(view: SetView, primary: Primary): readonly Candidate[] {
  const { position: desired, began } = primary;
  return view.setMembers.flatMap((member): Candidate[] => {
    const report = view.reportOf(member.node);
    const occasion = { type: "failover", isForced: isNamedByOperator(view, primary, member.node) } as const;
    if (report === null || whyIneligible({ ...member, report }, occasion) !== null) return [];
    const { comparator } = ENGINES[member.engine];
    const isCaughtUp = desired !== null && comparator.reaches(report.position, desired);
    const progress = comparator.progress(report.position);
    const own = { ...member, report, isCaughtUp, hasFollowed: null, progress };
    if (began === undefined) return [own];
    if (shareHistory(comparator, report.position, began.at)) return [{ ...own, hasFollowed: true }];
    // A position recorded before a restart may predate the last primary.
    if (!isUninterrupted(own) && (member.node !== began.after || member.node === primary.former))
      return [own];
    return [{ ...own, hasFollowed: false, progress: Math.min(own.progress, comparator.progress(began.at)) }];
  });
}

/** Returns a sort key for a node's data. Writes from a later primary outrank a larger amount. */
function dataRankOf({ engine, report, isCaughtUp, hasFollowed }: Candidate): readonly number[] {
  return [
    // Rank nodes first by which database restore their data is from: a recovered registry may lack the latest.
    report.generation?.index ?? 0,
    Number(isCaughtUp),
    report.turn ?? Number(hasFollowed),
    ENGINES[engine].comparator.progress(report.position),
  ];
}

function furthest(responders: readonly Candidate[]): Candidate | undefined {
  return responders.filter(hasData).toSorted((a, b) => compareRanks(dataRankOf(b), dataRankOf(a)))[0];
}

/**
 * Returns the eligible node with the most data; `rank` breaks ties. An empty node is never chosen, since replication
 * would wipe the others. If all nodes report no data, the former primary is chosen, as it may have unreplicated writes.
 */
function mostAdvanced(
  view: SetView,
  primary: Primary,
  { responders, isComplete }: { readonly responders: readonly Candidate[]; readonly isComplete: boolean },
): Candidate | undefined {
  const { former } = primary;
  const holders = responders.filter(hasData);
  const able = eligibleAmong(view, primary, { holders, isComplete });
  if (holders.length === 0 && isComplete) return responders.find(({ node }) => node === former);
  // With a write quorum, the election uses no restart heuristics. See `grantWithAcknowledgedWrites`.
  const eligible = view.quorum === null ? preferUninterrupted(able, former) : able;
  const last = view.quorum === null ? lastWriter(eligible, former) : undefined;
  if (last !== undefined) return last;
  return furthest(rank(eligible, view, former));
}

/**
 * Returns the nodes that may replace the primary. A replica that caught up too recently to be recorded as in sync takes
 * precedence if it is ahead of all others, as when a power cut cost the primary its unflushed writes.
 */
function eligibleAmong(
  view: SetView,
  primary: Primary,
  { holders, isComplete }: { readonly holders: readonly Candidate[]; readonly isComplete: boolean },
): readonly Candidate[] {
  const eligible = holders.filter((one) => isFailoverCandidate(view, primary, one));
  if (eligible.length === 0 || !isComplete) return eligible;
  const { synced: _, ...unknown } = primary;
  const further = holders.filter(
    (one) =>
      !eligible.includes(one) &&
      isFailoverCandidate(view, unknown, one) &&
      eligible.every((candidate) => isStrictlyAhead(one, candidate)),
  );
  return further.length > 0 ? further : eligible;
}

/**
 * Prefers nodes that kept running, since a node that lost power may lack the last writes. A restarted node stays
 * eligible if it provably has all their data.
 */
function preferUninterrupted(all: readonly Candidate[], former: string | null): readonly Candidate[] {
  const eligible = all.filter(
    (one) => !isUninterrupted(one) || !all.some((other) => isAheadOnDisk(other, one, former)),
  );
  const others = eligible.filter(isUninterrupted);
  if (others.length === 0) return eligible;
  const hasAll = ({ engine, report }: Candidate): boolean =>
    others.every((one) => ENGINES[engine].comparator.reaches(report.position, one.report.position));
  return eligible.filter((one) => others.includes(one) || hasAll(one));
}

/** Returns whether a restarted node certainly has writes on disk that a lagging or deposed `other` lacks. */
function isAheadOnDisk(one: Candidate, other: Candidate, former: string | null): boolean {
  const { comparator } = ENGINES[one.engine];
  if (comparator.survivesCrash || one.report.restored !== true || one.hasFollowed === false) return false;
  const isComparable =
    one.node === former ||
    other.hasFollowed === false ||
    shareHistory(comparator, one.report.position, other.report.position);
  return (
    isComparable &&
    Math.max(one.progress, estimatedEndOf(one) - UNWRITTEN_BYTES - UNSENT_BYTES) > other.progress
  );
}

/** Whether the node has not restarted since its last write. Zero progress means a restart lost its position. */
function isUninterrupted({ engine, report }: Candidate): boolean {
  return report.restored !== true && ENGINES[engine].comparator.progress(report.position) > 0;
}

function isStrictlyAhead({ engine, report }: Candidate, { report: other }: Candidate): boolean {
  const { reaches } = ENGINES[engine].comparator;
  const most = other.atMost ?? (other.restored === true ? null : other.position);
  return most !== null && reaches(report.position, most) && !reaches(most, report.position);
}

/** Estimates where a node's data ends. The estimate is comparable across restarted nodes, unlike positions. */
function estimatedEndOf({ engine, report: { atMost } }: Candidate): number {
  return atMost === undefined ? 0 : ENGINES[engine].comparator.progress(atMost);
}

function endsLater({ engine, report: { atMost } }: Candidate, { report: other }: Candidate): boolean {
  const { reaches } = ENGINES[engine].comparator;
  if (atMost === undefined || other.atMost === undefined) return false;
  return reaches(atMost, other.atMost) && !reaches(other.atMost, atMost);
}

/**
 * Chooses the former primary if all candidates have restarted: their data came from it, and their positions are stale.
 * The exceptions are if its data is clearly older or another node flushed more to disk.
 */
function lastWriter(eligible: readonly Candidate[], former: string | null): Candidate | undefined {
  const last = eligible.find(({ node }) => node === former);
  if (last === undefined || eligible.some(isUninterrupted)) return undefined;
  const [best] = eligible
    .filter(({ hasFollowed }) => hasFollowed !== false)
    .toSorted((a, b) => estimatedEndOf(b) - estimatedEndOf(a));
  if (best !== undefined && endsLater(best, last)) return best;
  return isOlder(last, eligible) ? undefined : last;
}
