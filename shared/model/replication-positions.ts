import { tryParseJson } from "#shared/lib/json.ts";

/** A database's replication position, as an engine-specific string. */
export type Position = string;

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

export function shareHistory({ reaches }: PositionComparator, one: Position, other: Position): boolean {
  return reaches(one, other) || reaches(other, one);
}

/** Redis positions: `HISTORY:OFFSET`, in bytes. A promotion starts a new history but continues the offset. */
export const OFFSET_COMPARATOR: PositionComparator = {
  reaches: isAtOrAfter,
  progress: (position) => splitPosition(position).offset,
  survivesCrash: false,
};

/** PostgreSQL positions: `TIMELINE:LSN`. A later timeline has all that an earlier one acknowledged. */
export const TIMELINE_COMPARATOR: PositionComparator = {
  reaches: (position, target) =>
    timelineOf(position) >= timelineOf(target) &&
    splitPosition(position).offset >= splitPosition(target).offset,
  progress: (position) => splitPosition(position).offset,
  survivesCrash: true,
};

export function timelineOf(position: Position): number {
  return Number(/^(\d{1,9}):/.exec(position)?.[1] ?? 0);
}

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

export function splitPosition(position: Position): { readonly history: string; readonly offset: number } {
  const at = position.indexOf(":");
  const offset = Number(position.slice(at + 1));
  return { history: position.slice(0, at), offset: Number.isSafeInteger(offset) && offset > 0 ? offset : 0 };
}
