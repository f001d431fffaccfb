import { expect, test } from "vitest";

import {
  ARCHIVE_SLOT,
  isLimitOutdated,
  slotChangesFor,
  standbyNeedsOf,
  walLimitOf,
} from "#shared/databases/engines/postgres/wal-retention.ts";

const [MIB, GIB] = [2 ** 20, 2 ** 30];
const mapOf = (lsns: Record<string, number | null>) => new Map(Object.entries(lsns));

test.each([
  ["a new reader gets a slot", {}, { a: null }, ["create"]],
  ["a former reader's slot goes", { a: 0 }, {}, ["drop"]],
  ["a slot follows its reader", { a: 0 }, { a: 16 * MIB }, ["advance"]],
  ["a move within a segment frees nothing", { a: 0 }, { a: 15 * MIB }, []],
  ["a slot never moves back", { a: 32 * MIB }, { a: 0 }, []],
  ["a slot waits for an absent reader", { a: 0 }, { a: null }, []],
  ["a lost slot stays lost while its reader is absent", { a: null }, { a: null }, []],
  ["a lost slot is renewed when its reader is back", { a: null }, { a: GIB }, ["drop", "create"]],
])("%s", (_, slots, needs, types) => {
  expect(slotChangesFor(mapOf(slots), mapOf(needs)).map(({ type }) => type)).toEqual(types);
});

test("a standby keeps what its primary keeps, and its own last checkpoint", () => {
  const primary = mapOf({ [ARCHIVE_SLOT]: 10, behind: 20, ahead: 99, lost: null });
  expect(standbyNeedsOf(["behind", "ahead", "lost", "primary"], primary, 50)).toEqual(
    mapOf({ [ARCHIVE_SLOT]: 10, behind: 20, ahead: 50, lost: 50, primary: 50 }),
  );
  expect(standbyNeedsOf([], mapOf({}), 50).size).toBe(0);
});

test("held WAL takes no more of the disk than it leaves, and grows by a bounded amount unwatched", () => {
  const limitGib = (freeGib: number, heldGib: number, diskGib = 2): number =>
    walLimitOf(
      { totalBytes: 1000 * GIB, freeBytes: freeGib * GIB },
      { heldBytes: heldGib * GIB, diskBytes: diskGib * GIB, keptBytes: (diskGib * GIB) / 8 },
    ) / GIB;
  expect([limitGib(500, 0), limitGib(500, 0, 64), limitGib(400, 100)]).toEqual([4, 64, 104]);
  expect([limitGib(10, 0), limitGib(7, 3), limitGib(5, 3), limitGib(1, 0)]).toEqual([3, 3, 2, 0.25]);
});

test("the limit rises well before the held WAL reaches it", () => {
  expect(isLimitOutdated(4 * GIB, 4.1 * GIB, 0.1 * GIB)).toBe(false);
  expect(isLimitOutdated(104 * GIB, 105 * GIB, 101 * GIB)).toBe(true);
});
