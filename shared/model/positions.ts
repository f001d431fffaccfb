import type { Position } from "./engines.ts";

/** How positions of one engine are compared. What cannot be read is taken for no data. */
export interface Measure {
  /** Whether data that goes as far as `position` contains all of what `wanted` says. */
  readonly reaches: (position: Position, wanted: Position) => boolean;
  /** How much was written to the data in all: whoever has more than another one has a higher number. 0: nothing. */
  readonly progress: (position: Position) => number;
  /** Whether an instance that has crashed can tell how far its data goes, once it runs again. */
  readonly outlastsCrash: boolean;
}

/** Of Tarantool: a vector clock, with the number of changes that each member of the set has made. Member 0 stands for changes that do not replicate. */
export const CLOCKS: Measure = {
  reaches: (position, wanted) => {
    const has = new Map(changesByMember(position));
    return changesByMember(wanted).every(([member, changes]) => (has.get(member) ?? 0) >= changes);
  },
  progress: (position) => changesByMember(position).reduce((sum, [, changes]) => sum + changes, 0),
  outlastsCrash: true,
};

/** What a master of Redis may have sent to its replicas since its last note, and does not write to its file: a PING every 10 s. Bytes. */
export const UNWRITTEN_BYTES = 1024;

/** Whether one of the two goes on from the other. */
export function isInLine({ reaches }: Measure, one: Position, other: Position): boolean {
  return reaches(one, other) || reaches(other, one);
}

/** Of Redis: `HISTORY:OFFSET`. Offsets count bytes; a promoted instance begins a new history, and counts on. */
export const OFFSETS: Measure = {
  reaches: (position, wanted) =>
    historyOf(position) === historyOf(wanted) && offsetOf(position) >= offsetOf(wanted),
  progress: offsetOf,
  outlastsCrash: false,
};

function changesByMember(position: Position): [member: string, changes: number][] {
  let clock: unknown;
  try {
    clock = JSON.parse(position);
  } catch {
    return [];
  }
  if (typeof clock !== "object" || clock === null) return [];
  return Object.entries(clock).flatMap(([member, changes]: [string, unknown]) =>
    member !== "0" && typeof changes === "number" ? [[member, changes]] : [],
  );
}

function historyOf(position: Position): string {
  return position.slice(0, position.indexOf(":"));
}

function offsetOf(position: Position): number {
  const offset = Number(position.slice(position.indexOf(":") + 1));
  return Number.isSafeInteger(offset) && offset > 0 ? offset : 0;
}
