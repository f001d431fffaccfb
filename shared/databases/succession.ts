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

/** How long a set without a master waits for the positions of databases whose hosts are alive. Milliseconds. */
export const REPORTS_MS_MAX = 2000;
/** How long it waits for a replica to get everything that the former master has told that it had. Milliseconds. */
export const WHOLE_MS_MAX = 30_000;
/** How long it waits for those that do not answer where all others have restarted, as after a power cut: they may have what these have lost. Milliseconds. */
export const RETURN_MS_MAX = 15_000;
/** A replica that has restarted has got back what it had lost after so long. Seconds. */
const CAUGHT_UP_S = 60;
/** Two notes of what hosts had are of one time when they differ by less: clocks do, too. Milliseconds. */
const SAME_TIME_MS = 5000;
/** Where writes are confirmed, the questions about that count in positions, but are in no file: at most so many times as much as the writes. */
const CONFIRMED_TIMES_MAX = 8;
/** What a file may have more than was sent to replicas: which database is meant. Bytes. */
const UNSENT_BYTES = 128;

/** What becomes of a set in which nobody takes writes. */
export function successor(view: SetView): MasterStep {
  const { master, reportOf } = view;
  if (master === null || reportOf(master.former ?? "")?.stuck !== true) return successorIn(view);
  // What nobody has but one that is stuck was never answered, and may never reach anybody.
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
  // Since its power failed, it may lack what the former master has on its disk, or a replica that had power and cannot be reached now.
  const mayBeOutdone = mayLackItsEnd(view, chosen) && silent.some((seat) => isHeir(view, master, seat));
  if (mayBeOutdone && view.freeMs < RETURN_MS_MAX && !isAsked(view, master)) return askAll;
  // What the former one had may still be on its way.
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
  // With a quorum, a write is on the disk before anybody hears of it.
  if (report.reloaded !== true || quorum !== null) return false;
  return node === master?.former || report.uptimeS < CAUGHT_UP_S;
}

/** Where a write was answered once a quorum had it: none of these may be missing, whoever has it. Null: nobody can tell yet. */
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
  // Too many have restarted, and cannot tell who got the last writes. Who answered them had each on its disk before.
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

/** Whether a master has come back with a disk from an earlier time. */
function isOutdated(last: Candidate, answers: readonly Candidate[]): boolean {
  const { progress } = ENGINES[last.engine].measure;
  const { position, atMost } = last.report;
  const beyond = atMost === undefined ? Infinity : progress(atMost) - progress(position);
  const end = progress(position) + CONFIRMED_TIMES_MAX * beyond;
  return isOlder(last, answers) || answers.some((one) => one.progress > end);
}

/** Whether its data is from a clearly earlier time than that of another one. It may not have served for long enough to know. */
function isOlder({ report: { dataAt: own = Infinity } }: Candidate, others: readonly Candidate[]): boolean {
  return others.some(({ report: { dataAt = 0 } }) => dataAt - own > SAME_TIME_MS);
}

/** Whether one of these has each write that was answered: as the set is now, and as its last master knew it. */
function coversAll({ seats, quorum }: SetView, master: Master, answers: readonly Candidate[]): boolean {
  const now = seats.map(({ node }) => node);
  const before = master.among && [...master.among, ...(master.former === null ? [] : [master.former])];
  return [now, before ?? now].every((nodes) => {
    const heard = answers.filter((one) => nodes.includes(one.node) && holds(one)).length;
    return isEnough(heard, nodes.length, Math.min(quorum ?? 1, majorityOf(nodes.length)));
  });
}

/** A backup is restored to the set: the node that gets it takes the writes as soon as it has loaded that data. */
export function restored(view: SetView, node: string): MasterStep {
  const report = view.reportOf(node);
  const isLoaded = report !== null && report.history?.length !== 0;
  // Somebody may go on with the consent of those that he knew, and would not ask this one.
  const { released = false, among } = view.master ?? {};
  const isKnown = released || node === view.master?.former || (among?.includes(node) ?? true);
  if (!isLoaded || !isKnown || seatOf(view, node) === undefined) return { type: "ask", nodes: [node] };
  return { ...grant(view, node, report.position), version: view.version };
}

/** Whether the former master may still take writes, as others have agreed to that: what they have now is not all that they will have. */
function mayGoOn({ master, seats, reportOf }: SetView): boolean {
  return master?.released === false && seats.some(({ node }) => reportOf(node)?.agreed === true);
}

/** Chooses the first master of a set. */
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

/** One that has just started says what it has once it has loaded that. */
function isSilent({ reportOf }: SetView, { node }: Seat): boolean {
  const report = reportOf(node);
  return report === null || report.history?.length === 0;
}

/** Nobody waits for a former master that did not even say that it ends, nor for one that could not tell what it has. */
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

/** Without failover, nobody else begins before the former master has told how far it was, unless an operator has named another one since. */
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
  /** Whether it has all that the former master has told that it had. */
  readonly isWhole: boolean;
  /** Whether it has writes of the last master; null: its position does not tell. */
  readonly hasFollowed: boolean | null;
  /** How much it has that counts: not what a master has written after it was deposed. */
  readonly progress: number;
}

/** All databases that have data, but for those that have given up following the set, or cannot lead it. */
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
    // What one has noted before it restarted may be older than the last master.
    if (!hasGoneOn(own) && (seat.node !== began.after || seat.node === master.former)) return [own];
    return [{ ...own, hasFollowed: false, progress: Math.min(own.progress, measure.progress(began.at)) }];
  });
}

/** How far its data goes: who has written last counts more than how much. */
function dataRankOf({ engine, report, isWhole, hasFollowed }: Candidate): readonly number[] {
  return [
    // A registry that was recovered may not know of the last restore.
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
 * The heir with the most data. Among equals, `rank` decides.
 * A database without data is none to choose: those that have some would take over its emptiness. Only the former master may have
 * written without anybody who replicates; that is so when nobody else has anything.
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
  // With a quorum nothing is guessed: see withAllAnswered.
  const heirs = view.quorum === null ? withLastMoment(able, former) : able;
  const last = view.quorum === null ? lastWriter(heirs, former) : undefined;
  if (last !== undefined) return last;
  return furthest(rank(heirs, view, former));
}

/**
 * Those that could take the place of the master. Who has caught up only a moment before it was lost is not known as one of them: that one comes first
 * where its data goes further than that of all others, as after the power cut of a master that had not written everything to its disk.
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

/** Who has lost its power may lack the last moment, which a replica has that had not: unless it is known to have all of that one's data. */
function withLastMoment(all: readonly Candidate[], former: string | null): readonly Candidate[] {
  const heirs = all.filter((one) => !hasGoneOn(one) || !all.some((other) => outdoes(other, one, former)));
  const others = heirs.filter(hasGoneOn);
  if (others.length === 0) return heirs;
  const hasAll = ({ engine, report }: Candidate): boolean =>
    others.every((one) => ENGINES[engine].measure.reaches(report.position, one.report.position));
  return heirs.filter((one) => others.includes(one) || hasAll(one));
}

/** Whether one that has restarted surely has writes on its disk that the other one has never got: that one lagged, or was deposed. */
function outdoes(one: Candidate, other: Candidate, former: string | null): boolean {
  const { measure } = ENGINES[one.engine];
  if (measure.outlastsCrash || one.report.restored !== true || one.hasFollowed === false) return false;
  const isComparable =
    one.node === former ||
    other.hasFollowed === false ||
    isInLine(measure, one.report.position, other.report.position);
  return isComparable && Math.max(one.progress, endOf(one) - UNWRITTEN_BYTES - UNSENT_BYTES) > other.progress;
}

/** Whether it has not restarted since it got its last data. One that knows nothing of its data after a restart tells that it has none. */
function hasGoneOn({ engine, report }: Candidate): boolean {
  return report.restored !== true && ENGINES[engine].measure.progress(report.position) > 0;
}

function goesFurther({ engine, report }: Candidate, { report: other }: Candidate): boolean {
  const { reaches } = ENGINES[engine].measure;
  const most = other.atMost ?? (other.restored === true ? null : other.position);
  return most !== null && reaches(report.position, most) && !reaches(most, report.position);
}

/** How far its data goes about. Each that has restarted counts that in the same way, so that it can be compared where the position cannot. */
function endOf({ engine, report: { atMost } }: Candidate): number {
  return atMost === undefined ? 0 : ENGINES[engine].measure.progress(atMost);
}

function endsLater({ engine, report: { atMost } }: Candidate, { report: other }: Candidate): boolean {
  const { reaches } = ENGINES[engine].measure;
  if (atMost === undefined || other.atMost === undefined) return false;
  return reaches(atMost, other.atMost) && !reaches(other.atMost, atMost);
}

/**
 * The former master, where all heirs have restarted since: whatever they had came from it, and their positions are older than their data. Not
 * when its own data is from a clearly earlier time, nor where another one got more of it to the disk.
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
