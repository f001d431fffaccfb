import { rank, whyIneligible } from "./candidates.ts";
import { firstMaster } from "./first-master.ts";
import type { EngineReport, Position } from "#shared/model/engines.ts";
import type { Master } from "#shared/registry/records/master.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { isInLine, UNWRITTEN_BYTES } from "#shared/model/positions.ts";
import { isEnough, majorityOf } from "./quorum.ts";
import {
  compareRanks,
  holdsData,
  isHeir,
  isNamed,
  isUp,
  mayBegin,
  seatOf,
  type MasterCommand,
  type MasterStep,
  type Seat,
  type SetView,
} from "./set-view.ts";

/** How long an election waits for the positions of nodes whose hosts are alive. */
export const REPORTS_MS_MAX = 2000;
/** How long an election waits for a replica to reach the former primary's final position. */
export const WHOLE_MS_MAX = 30_000;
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
const CONFIRMED_TIMES_MAX = 8;
/** Bytes that a data file may hold beyond the replication stream, for selecting the logical database. */
const UNSENT_BYTES = 128;

/** Returns the next election step for a replica set that has no primary. */
export function successor(view: SetView): MasterStep {
  const { master, reportOf } = view;
  if (master === null || reportOf(master.former ?? "")?.stuck !== true) return successorIn(view);
  // Writes held only by a stuck primary were never acknowledged and may never replicate; do not wait for them.
  const isShared = answersOf(view, master).some(({ isWhole }) => isWhole);
  return successorIn(isShared ? view : { ...view, master: { ...master, position: null } });
}

function successorIn(view: SetView): MasterStep {
  const { master, seats } = view;
  const silent = seats.filter((seat) => isSilent(view, seat));
  const askAll: MasterStep = { type: "ask", nodes: seats.map(({ node }) => node) };
  const ask: MasterStep = { type: "ask", nodes: silent.map(({ node }) => node) };
  const isExpected = (awaited: readonly Seat[]): boolean =>
    view.freeMs < REPORTS_MS_MAX && awaited.some((seat) => isAwaited(view, seat));
  if (mayGoOn(view)) return askAll;
  if (master?.begun !== true) return isExpected(silent) ? ask : begin(view, silent, ask);
  if (isExpected(silent.filter((seat) => isHeir(view, master, seat)))) return ask;
  if (!view.failover && waitsForFormer(view, master)) return ask;
  const answers = answersOf(view, master);
  const chosen = mostAdvanced(view, master, { answers, isComplete: silent.length === 0 });
  if (chosen === undefined) return askAll;
  // After a power loss, the chosen node may lack writes held by the former primary or an unreachable replica.
  const mayBeOutdone = mayLackItsEnd(view, chosen) && silent.some((seat) => isHeir(view, master, seat));
  if (mayBeOutdone && view.freeMs < RETURN_MS_MAX && !isAsked(view, master)) return askAll;
  // The former primary's last writes may still be in flight.
  if (!chosen.isWhole && master.position !== null && view.freeMs < WHOLE_MS_MAX) return askAll;
  if (view.quorum === null || chosen.isWhole) return grant(view, chosen.node, chosen.report.position);
  const named = answers.find(
    (one) => isNamed(view, master, one.node) && isHeir(view, master, one) && holds(one),
  );
  const otherwise = named === undefined ? askAll : grant(view, named.node, named.report.position);
  return withAllAnswered(view, master, { chosen, answers }) ?? otherwise;
}

function mayLackItsEnd({ master, quorum }: SetView, { node, report }: Candidate): boolean {
  if (report.restored === true) return true;
  // With a write quorum, each write is on disk before it is acknowledged.
  if (report.reloaded !== true || quorum !== null) return false;
  return node === master?.former || report.uptimeS < CAUGHT_UP_S;
}

/** Returns a grant that preserves every quorum-acknowledged write, or null if that cannot be ensured yet. */
function withAllAnswered(
  view: SetView,
  master: Master,
  { chosen, answers }: { readonly chosen: Candidate; readonly answers: readonly Candidate[] },
): MasterCommand | null {
  const byPosition = grant(view, chosen.node, (furthest(answers) ?? chosen).report.position);
  const certain = answers.filter(knowsItsEnd);
  const isCertain = coversAll(view, master, certain) || coversAll(view, master, [chosen]);
  if (isCertain || isNamed(view, master, chosen.node)) return byPosition;
  if (!coversAll(view, master, answers)) return null;
  // Too many nodes restarted to determine which has the last writes. The primary that acknowledged them had each on
  // disk first.
  const seat = view.seats.find(({ node }) => node === (master.writer?.node ?? master.former));
  if (seat !== undefined && isSilent(view, seat)) return null;
  const last = answers.find(({ node }) => node === seat?.node);
  const hasAll =
    last !== undefined && holds(last) && isHeir(view, master, last) && !isOutdated(last, answers);
  return hasAll ? grant(view, last.node, last.report.position) : byPosition;
}

function knowsItsEnd(one: Candidate): boolean {
  return ENGINES[one.engine].measure.outlastsCrash || hasGoneOn(one) || one.report.isAll === true;
}

/** Returns whether the last primary came back with an older state of its disk. */
function isOutdated(last: Candidate, answers: readonly Candidate[]): boolean {
  const { progress } = ENGINES[last.engine].measure;
  const { position, atMost } = last.report;
  const beyond = atMost === undefined ? Infinity : progress(atMost) - progress(position);
  const end = progress(position) + CONFIRMED_TIMES_MAX * beyond;
  return isOlder(last, answers) || answers.some((one) => one.progress > end);
}

/**
 * Returns whether a node's data is clearly older than another's. A node that ran only briefly may have no timestamp.
 */
function isOlder({ report: { dataAt: own = Infinity } }: Candidate, others: readonly Candidate[]): boolean {
  return others.some(({ report: { dataAt = 0 } }) => dataAt - own > SAME_TIME_MS);
}

/**
 * Returns whether the nodes together hold every acknowledged write, under both the current membership and the last
 * primary's.
 */
function coversAll({ seats, quorum }: SetView, master: Master, answers: readonly Candidate[]): boolean {
  const now = seats.map(({ node }) => node);
  const before = master.among && [...master.among, ...(master.former === null ? [] : [master.former])];
  return [now, before ?? now].every((nodes) => {
    const heard = answers.filter((one) => nodes.includes(one.node) && holds(one)).length;
    return isEnough(heard, nodes.length, Math.min(quorum ?? 1, majorityOf(nodes.length)));
  });
}

/** Promotes the node that receives a restored backup, as soon as it has loaded the data. */
export function restored(view: SetView, node: string): MasterStep {
  const report = view.reportOf(node);
  const isLoaded = report !== null && report.history?.length !== 0;
  // The former primary may keep running on a failsafe lease, which excludes members unknown to it.
  const { released = false, among } = view.master ?? {};
  const isKnown = released || node === view.master?.former || (among?.includes(node) ?? true);
  if (!isLoaded || !isKnown || seatOf(view, node) === undefined) return { type: "ask", nodes: [node] };
  return { ...grant(view, node, report.position), version: view.version };
}

/** Returns whether the former primary may still write under a failsafe lease, so positions are not final. */
function mayGoOn({ master, seats, reportOf }: SetView): boolean {
  return master?.released === false && seats.some(({ node }) => reportOf(node)?.agreed === true);
}

function begin(view: SetView, silent: readonly Seat[], ask: MasterStep): MasterStep {
  const { master, seats, wish, failover, reportOf } = view;
  const answering = seats.filter((seat) => !silent.includes(seat));
  const candidates = answering.flatMap((seat) => {
    const { node, engine } = seat;
    const { position = "", history = [] } = reportOf(node) ?? {};
    if (history.length === 0 && !mayBegin(view, seat)) return [];
    return [{ node, history, progress: ENGINES[engine].measure.progress(position) }];
  });
  const first = firstMaster(candidates, wish);
  if (first.type === "rivals") return first;
  if (first.type === "chosen") return grant(view, first.node, master?.position ?? null);
  const [other] = candidates;
  return !failover || other === undefined ? ask : grant(view, other.node, master?.position ?? null);
}

/** A node that is still loading its data counts as not having reported. */
function isSilent({ reportOf }: SetView, { node }: Seat): boolean {
  const report = reportOf(node);
  return report === null || report.history?.length === 0;
}

/**
 * Returns whether to wait for a node's report. The former primary is awaited only if it confirmed its release and its
 * position survives a crash.
 */
function isAwaited(view: SetView, seat: Seat): boolean {
  const { master } = view;
  const isFormer = seat.node === master?.former;
  return isUp(view, seat) && !(isFormer && !(master.released && ENGINES[seat.engine].measure.outlastsCrash));
}

function grant(view: SetView, node: string, position: Position | null): MasterCommand {
  const { master, replicaset, wish, version } = view;
  const isFollowed = wish === node || wish === master?.former;
  return {
    type: "master.grant",
    replicaset,
    term: master?.term ?? 0,
    node,
    position,
    version: isFollowed ? version : (master?.version ?? 0),
  };
}

/**
 * Without automatic failover, the election waits for the former primary's position unless an operator has named another
 * node.
 */
function waitsForFormer(view: SetView, master: Master): boolean {
  const { former } = master;
  return former !== null && view.reportOf(former) === null && !isAsked(view, master);
}

function isAsked({ version, wish }: SetView, { former, next, version: followed }: Master): boolean {
  return next !== null || (version > followed && wish !== former);
}

function holds({ report, engine, isWhole }: Candidate): boolean {
  return isWhole || holdsData(report, engine);
}

interface Candidate extends Seat {
  readonly report: EngineReport;
  /** Whether the node has reached the former primary's final reported position. */
  readonly isWhole: boolean;
  /** Whether the node has writes from the last primary. Null if its position is inconclusive. */
  readonly hasFollowed: boolean | null;
  /** Replication progress, excluding writes that a primary made after being deposed. */
  readonly progress: number;
}

/** Returns the nodes that have reported, except diverged or stuck ones. */
function answersOf(view: SetView, master: Master): readonly Candidate[] {
  const { position: wanted, began } = master;
  return view.seats.flatMap((seat): Candidate[] => {
    const report = view.reportOf(seat.node);
    const occasion = { type: "failover", isForced: isNamed(view, master, seat.node) } as const;
    if (report === null || whyIneligible({ ...seat, report }, occasion) !== null) return [];
    const { measure } = ENGINES[seat.engine];
    const isWhole = wanted !== null && measure.reaches(report.position, wanted);
    const own = { ...seat, report, isWhole, hasFollowed: null, progress: measure.progress(report.position) };
    if (began === undefined) return [own];
    if (isInLine(measure, report.position, began.at)) return [{ ...own, hasFollowed: true }];
    // A position recorded before a restart may predate the last primary.
    if (!hasGoneOn(own) && (seat.node !== began.after || seat.node === master.former)) return [own];
    return [{ ...own, hasFollowed: false, progress: Math.min(own.progress, measure.progress(began.at)) }];
  });
}

/** Returns a sort key for a node's data. Writes from a later primary outrank a larger amount. */
function dataRankOf({ engine, report, isWhole, hasFollowed }: Candidate): readonly number[] {
  return [
    // A recovered registry may lack the latest restore.
    report.generation?.index ?? 0,
    Number(isWhole),
    report.turn ?? Number(hasFollowed),
    ENGINES[engine].measure.progress(report.position),
  ];
}

function furthest(answers: readonly Candidate[]): Candidate | undefined {
  return answers.filter(holds).toSorted((a, b) => compareRanks(dataRankOf(b), dataRankOf(a)))[0];
}

/**
 * Returns the eligible node with the most data; `rank` breaks ties. An empty node is never chosen, since replication
 * would wipe the others. If all nodes report no data, the former primary is chosen, as it may have unreplicated writes.
 */
function mostAdvanced(
  view: SetView,
  master: Master,
  { answers, isComplete }: { readonly answers: readonly Candidate[]; readonly isComplete: boolean },
): Candidate | undefined {
  const { former } = master;
  const holders = answers.filter(holds);
  const able = heirsAmong(view, master, { holders, isComplete });
  if (holders.length === 0 && isComplete) return answers.find(({ node }) => node === former);
  // With a write quorum, no heuristics apply. See `grantWithAcknowledgedWrites`.
  const heirs = view.quorum === null ? withLastMoment(able, former) : able;
  const last = view.quorum === null ? lastWriter(heirs, former) : undefined;
  if (last !== undefined) return last;
  return furthest(rank(heirs, view, former));
}

/**
 * Returns the nodes that may replace the primary. A replica that caught up too recently to be recorded as in sync takes
 * precedence if it is ahead of all others, as when a power cut cost the primary its unflushed writes.
 */
function heirsAmong(
  view: SetView,
  master: Master,
  { holders, isComplete }: { readonly holders: readonly Candidate[]; readonly isComplete: boolean },
): readonly Candidate[] {
  const heirs = holders.filter((one) => isHeir(view, master, one));
  if (heirs.length === 0 || !isComplete) return heirs;
  const { synced: _, ...unknown } = master;
  const further = holders.filter(
    (one) =>
      !heirs.includes(one) && isHeir(view, unknown, one) && heirs.every((heir) => goesFurther(one, heir)),
  );
  return further.length > 0 ? further : heirs;
}

/**
 * Prefers nodes that kept running, since a node that lost power may lack the last writes. A restarted node stays
 * eligible if it provably has all their data.
 */
function withLastMoment(all: readonly Candidate[], former: string | null): readonly Candidate[] {
  const heirs = all.filter((one) => !hasGoneOn(one) || !all.some((other) => outdoes(other, one, former)));
  const others = heirs.filter(hasGoneOn);
  if (others.length === 0) return heirs;
  const hasAll = ({ engine, report }: Candidate): boolean =>
    others.every((one) => ENGINES[engine].measure.reaches(report.position, one.report.position));
  return heirs.filter((one) => others.includes(one) || hasAll(one));
}

/** Returns whether a restarted node certainly has writes on disk that a lagging or deposed `other` lacks. */
function outdoes(one: Candidate, other: Candidate, former: string | null): boolean {
  const { measure } = ENGINES[one.engine];
  if (measure.outlastsCrash || one.report.restored !== true || one.hasFollowed === false) return false;
  const isComparable =
    one.node === former ||
    other.hasFollowed === false ||
    isInLine(measure, one.report.position, other.report.position);
  return isComparable && Math.max(one.progress, endOf(one) - UNWRITTEN_BYTES - UNSENT_BYTES) > other.progress;
}

/**
 * Returns whether the node has not restarted since its last write. A node that lost its position in a restart reports
 * zero progress.
 */
function hasGoneOn({ engine, report }: Candidate): boolean {
  return report.restored !== true && ENGINES[engine].measure.progress(report.position) > 0;
}

function goesFurther({ engine, report }: Candidate, { report: other }: Candidate): boolean {
  const { reaches } = ENGINES[engine].measure;
  const most = other.atMost ?? (other.restored === true ? null : other.position);
  return most !== null && reaches(report.position, most) && !reaches(most, report.position);
}

/** Estimates where a node's data ends. The estimate is comparable across restarted nodes, unlike positions. */
function endOf({ engine, report: { atMost } }: Candidate): number {
  return atMost === undefined ? 0 : ENGINES[engine].measure.progress(atMost);
}

function endsLater({ engine, report: { atMost } }: Candidate, { report: other }: Candidate): boolean {
  const { reaches } = ENGINES[engine].measure;
  if (atMost === undefined || other.atMost === undefined) return false;
  return reaches(atMost, other.atMost) && !reaches(other.atMost, atMost);
}

/**
 * Chooses the former primary if all candidates have restarted: their data came from it, and their positions are stale.
 * The exceptions are if its data is clearly older or another node flushed more to disk.
 */
function lastWriter(heirs: readonly Candidate[], former: string | null): Candidate | undefined {
  const last = heirs.find(({ node }) => node === former);
  if (last === undefined || heirs.some(hasGoneOn)) return undefined;
  const [best] = heirs
    .filter(({ hasFollowed }) => hasFollowed !== false)
    .toSorted((a, b) => endOf(b) - endOf(a));
  if (best !== undefined && endsLater(best, last)) return best;
  return isOlder(last, heirs) ? undefined : last;
}
