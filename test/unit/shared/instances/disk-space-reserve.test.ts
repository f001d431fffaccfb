import { expect, test } from "vitest";

import {
  instanceFillingDisk,
  isLowOnSpace,
  nextCheckDelayMs,
  reserveOf,
} from "#shared/instances/disk-space-reserve.ts";

const GIB = 1024 ** 3;
const disk = (total: number, free: number) => ({ totalBytes: total * GIB, freeBytes: free * GIB });
const usage = (free: number, taken: Readonly<Record<string, number>>) => ({
  ...disk(100, free),
  usedByInstance: new Map(Object.entries(taken).map(([uuid, gib]) => [uuid, gib * GIB])),
});

test("reserves 2 GiB, or a tenth of a small disk", () => {
  expect([reserveOf(disk(500, 1)), reserveOf(disk(10, 1))]).toEqual([2 * GIB, GIB]);
});

test("polls a disk before the fastest writer could fill it", () => {
  expect([disk(100, 50), disk(100, 10), disk(100, 6.1), disk(100, 1)].map(nextCheckDelayMs)).toEqual([
    10_000, 2000, 100, 100,
  ]);
  expect([disk(100, 6.1), disk(100, 5.9)].map(isLowOnSpace)).toEqual([false, true]);
});

test.each([
  ["the one that grew most", usage(5, { a: 1, b: 30 }), usage(1.5, { a: 4, b: 30.5 }), "a"],
  ["none while the reserve is intact", usage(5, { a: 1 }), usage(3, { a: 3 }), null],
  ["none if other files fill the disk", usage(5, { a: 1 }), usage(1, { a: 1.5 }), null],
  ["none if usage stops growing", usage(1, { a: 1 }), usage(1, { a: 1 }), null],
  ["not a new one with existing data", usage(5, { a: 1 }), usage(1.5, { a: 1, b: 40 }), null],
  ["not one that grows a little beside a full database", usage(1.5, { a: 1 }), usage(1.4, { a: 1.1 }), null],
])("the instance to stop is %s", (_, before, now, filler) => {
  expect(instanceFillingDisk(before.usedByInstance, before, now)).toBe(filler);
});
