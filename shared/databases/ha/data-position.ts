import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineReport, Generation } from "#shared/model/engine-status.ts";
import {
  PING_BYTES,
  SELECT_BYTES,
  shareHistory,
  UNWRITTEN_BYTES,
} from "#shared/model/replication-positions.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { compareRanks, type SetReplica } from "./replica-set-view.ts";

// A replica's data is a prefix of the log that the primary of some term wrote, and that primary started with all that
// was acknowledged before. So term and offset order any two replicas, as in Raft.

type Reported = SetReplica & { readonly report: EngineReport };

export interface DataPosition {
  /** The term of the last primary whose data the replica has. A lower bound unless `isTermExact`. */
  readonly term: number;
  readonly isTermExact: boolean;
  /** How far the data reaches in that term. A restarted Redis may have more, unless `isExact`. */
  readonly offset: number;
  readonly isExact: boolean;
  /** The offset plus what a restarted Redis found in its file beyond it. Ranks replicas, but proves nothing. */
  readonly end: number;
  /** Whether `end` is known. If not, Redis loaded another file than the one it was last seen writing. */
  readonly isBounded: boolean;
  /** Whether this is the last primary to acknowledge writes, and it had each on its disk first. */
  readonly isSource: boolean;
}

export type Positioned = Reported & DataPosition;

/** Gives the replicas of one set comparable positions. */
export function withPositions<R extends Reported>(
  replicas: readonly R[],
  primary: Primary,
): (R & DataPosition)[] {
  const all = replicas.map((one) => ({ ...one, ...positionOf(one) }));
  const isLegacy = all.some(({ report }) => report.turn === undefined && report.epoch === undefined);
  return all.map((one) => ({ ...one, ...(isLegacy ? estimate : refine)(one, all, primary) }));
}

/** Orders by data, the least first. A restore outranks any term, because a recovered registry may not know of it. */
export function compareData(one: Positioned, other: Positioned): number {
  return compareRanks([...epochOf(one), one.end], [...epochOf(other), other.end]);
}

/** Whether `one` provably has every write that `other` has confirmed. */
export function contains(one: Positioned, other: Positioned): boolean {
  const order = compareRanks(epochOf(one), epochOf(other));
  if (one.isSource && order >= 0) return true;
  // A Redis that restarts before its config enables a new append-only file loses the writes it confirmed from there.
  if (one === other) return one.isBounded;
  if (!other.isExact || order < 0) return false;
  return (
    reaches(one, other.report.position) || (other.isTermExact && (order > 0 || one.offset >= other.offset))
  );
}

/** Whether a Redis replica has writes beyond the point where its primary's term began. Tarantool checks that itself. */
export function hasDiverged({ position }: EngineReport, { forkedAt }: EngineReport): boolean {
  const { comparator } = ENGINES.redis;
  if (forkedAt === undefined || !comparator.reaches(position, forkedAt)) return false;
  const surplus = comparator.progress(position) - comparator.progress(forkedAt);
  // A former primary goes on sending pings, which advance the offset too.
  return surplus > UNWRITTEN_BYTES || surplus % PING_BYTES !== 0;
}

export function reaches({ engine, report }: Reported, position: string): boolean {
  return ENGINES[engine].comparator.reaches(report.position, position);
}

/** Whether a restore has replaced the data. A host that was down may still have it, and be ahead of the replica set. */
export function predatesRestore(primary: Primary | null | undefined, generation?: Generation): boolean {
  if (primary?.restore === undefined) return false;
  return generation?.replicaset !== primary.replicaset || generation.index < primary.restore.index;
}

export function currentGenerationReport(primary: Primary | null | undefined, report: EngineReport | null) {
  return predatesRestore(primary, report?.generation) ? null : report;
}

/** Whether the data ends at the reported position. Redis counts no offset after a restart, until a replica connects. */
export function isPositionExact(engine: EngineKind, { restored, isAll, position }: EngineReport): boolean {
  const { progress, survivesCrash } = ENGINES[engine].comparator;
  return restored === true ? isAll === true : survivesCrash || progress(position) > 0;
}

function epochOf({ report, term }: Positioned): readonly number[] {
  return [report.generation?.index ?? 0, term];
}

function positionOf({ engine, report }: Reported): DataPosition {
  const { progress } = ENGINES[engine].comparator;
  const { epoch, turn = 0, atMost } = report;
  const offset = progress(report.position);
  const isExact = isPositionExact(engine, report);
  const end = isExact || atMost === undefined ? offset : progress(atMost) - UNWRITTEN_BYTES - SELECT_BYTES;
  const { term = turn, isExact: isTermExact = true, isSource = false } = epoch ?? {};
  return { term, isTermExact, offset, isExact, end, isBounded: isExact || atMost !== undefined, isSource };
}

/** Corrects a Redis's position with what the others know. */
function refine(one: Positioned, all: readonly Positioned[], { writer }: Primary): Partial<DataPosition> {
  if (one.report.epoch === undefined) return {};
  const { comparator } = ENGINES[one.engine];
  const related = all.filter(({ report }) => shareHistory(comparator, report.position, one.report.position));
  const term = Math.max(one.term, ...related.filter(({ end }) => end <= one.end).map((other) => other.term));
  // A primary that is back with an old copy of its disk stored less after its offset than a replica did.
  const isOutdated = related.some(({ report: { stored } }) => {
    return (
      one.isBounded &&
      stored !== undefined &&
      stored.after >= one.offset &&
      stored.bytes > one.end - one.offset + UNWRITTEN_BYTES
    );
  });
  return { term, isSource: one.isSource && term >= (writer?.term ?? 0) && !isOutdated };
}

/** Data timestamps closer than this count as simultaneous, to allow for clock skew. */
const SAME_TIME_MS = 5000;
/** Maximum ratio of write confirmation traffic to writes. That traffic advances offsets but is not stored. */
const CONFIRMATION_OVERHEAD_MAX = 8;
/** Margin for commands that are in a data file but were not replicated. */
const UNSENT_BYTES = 100;

/** Estimates the position of Redis data for which an agent before version 0.4.0 recorded no term. */
function estimate(one: Positioned, all: readonly Positioned[], primary: Primary): Partial<DataPosition> {
  const { comparator } = ENGINES[one.engine];
  const { began, former, writer } = primary;
  const { position, restored, atMost, dataAt = Infinity } = one.report;
  // A position recorded before a restart may predate the last primary.
  const mayHaveFollowed =
    (restored === true || !one.isExact) && (one.node !== began?.after || one.node === former);
  const isDeposed = began !== undefined && !mayHaveFollowed && !shareHistory(comparator, position, began.at);
  const limit = isDeposed ? comparator.progress(began.at) - 1 : Infinity;
  const beyond = atMost === undefined ? Infinity : comparator.progress(atMost) - one.offset;
  const isOutdated = all.some(
    ({ offset, report }) =>
      (report.dataAt ?? 0) - dataAt > SAME_TIME_MS ||
      offset > one.offset + CONFIRMATION_OVERHEAD_MAX * beyond,
  );
  const isSource = !one.isExact && one.node === (writer?.node ?? former) && !isOutdated;
  const running = all.filter(({ report, isExact }) => isExact && report.restored !== true);
  let end = Math.min(one.end - (one.isExact || atMost === undefined ? 0 : UNSENT_BYTES), limit);
  // Without a file size to go by, replicas that kept running come first, and then the last primary.
  if (atMost === undefined && !one.isExact) {
    if (running.some(({ report }) => !reaches(one, report.position))) end = 0;
    else if (isSource) end = Number.MAX_SAFE_INTEGER;
  }
  return { term: 0, isTermExact: true, offset: Math.min(one.offset, limit), end, isSource };
}
