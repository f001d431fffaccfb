import { tryParseJson } from "#shared/lib/json.ts";
import type { Position } from "./engine-status.ts";

/** Compares one engine's replication positions. An unparsable position counts as no data. */
export interface PositionComparator {
  /** Returns whether data at one replication position includes everything up to the target position. */
  readonly reaches: (position: Position, target: Position) => boolean;
  /** Converts a replication position to the total amount written, for ranking nodes. 0 means no data. */
  readonly progress: (position: Position) => number;
  /** Whether the database engine still has its replication position after a crash and restart. */
  readonly survivesCrash: boolean;
}

/** Tarantool positions: a vector clock of changes per set member. Member 0 counts unreplicated changes. */
export const VCLOCK_COMPARATOR: PositionComparator = {
  reaches: (position, target) => {
    const has = new Map(changesByReplica(position));
    return changesByReplica(target).every(([replica, changes]) => (has.get(replica) ?? 0) >= changes);
  },
  progress: (position) => changesByReplica(position).reduce((sum, [, changes]) => sum + changes, 0),
  survivesCrash: true,
};

/**
 * Allowance for data that a Redis primary has replicated since its last recorded position but does not persist: a PING
 * every 10 s.
 */
export const UNWRITTEN_BYTES = 1024;
export const PING_BYTES = 14;
/** Size of the `SELECT` that an append-only file may have where the replication stream has none. */
export const SELECT_BYTES = 23;

export function shareHistory({ reaches }: PositionComparator, one: Position, other: Position): boolean {
  return reaches(one, other) || reaches(other, one);
}

/** Redis positions: `HISTORY:OFFSET`, in bytes. A promotion starts a new history but continues the offset. */
export const OFFSET_COMPARATOR: PositionComparator = {
  reaches: isAtOrAfter,
  progress: (position) => splitPosition(position).offset,
  survivesCrash: false,
};

function changesByReplica(position: Position): [member: string, changes: number][] {
  const clock = tryParseJson(position);
  if (typeof clock !== "object" || clock === null) return [];
  return Object.entries(clock).flatMap(([replica, changes]: [string, unknown]) =>
    replica !== "0" && typeof changes === "number" ? [[replica, changes]] : [],
  );
}

/** Whether one Redis position is at or after another. False if their replication ids differ. */
export function isAtOrAfter(position: Position, target: Position): boolean {
  const [one, other] = [splitPosition(position), splitPosition(target)];
  return one.history === other.history && one.offset >= other.offset;
}

/** What a Redis reports of its replication stream. */
interface RedisStream {
  readonly position: Position;
  readonly forkedAt?: Position | null | undefined;
  readonly backlogFrom?: number | null | undefined;
}

/** Whether a Redis has all the writes of a replica at this position. */
export function continuesFrom({ position, forkedAt }: RedisStream, replica: Position): boolean {
  return isAtOrAfter(position, replica) || (typeof forkedAt === "string" && isAtOrAfter(forkedAt, replica));
}

/** Whether a Redis's backlog has everything that a replica at this position lacks. */
export function allowsPartialSync(stream: RedisStream, replica: Position): boolean {
  return continuesFrom(stream, replica) && splitPosition(replica).offset >= (stream.backlogFrom ?? Infinity);
}

export function splitPosition(position: Position): { readonly history: string; readonly offset: number } {
  const at = position.indexOf(":");
  const offset = Number(position.slice(at + 1));
  return { history: position.slice(0, at), offset: Number.isSafeInteger(offset) && offset > 0 ? offset : 0 };
}
