import { expect, test } from "vitest";

import type { Entry } from "#shared/cluster/consensus/raft-messages.ts";
import { commonLog, lateWrites } from "#test/faults/netns/databases/primary-terms.ts";

// Tests the checker that the database fault-injection tests rely on.

const log = (...entries: readonly (readonly [index: number, term: number])[]): readonly Entry[] =>
  entries.map(([index, term]) => ({ index, term, kind: "noop", data: "" }));
const positions = (entries: readonly Entry[]) => entries.map(({ index, term }) => [index, term]);

test("commonLog follows the log that would win an election", () => {
  const [behind, best] = [log([1, 1], [2, 1]), log([1, 1], [2, 1], [3, 2])];
  expect(positions(commonLog([behind, best]))).toEqual(positions(best));
  // The log of a deposed leader, with uncommitted entries at its end.
  const longer = log([1, 1], [2, 1], [3, 1], [4, 1], [5, 1]);
  expect(positions(commonLog([longer, best]))).toEqual(positions(best));
  const shortened = log([3, 2], [4, 2]);
  expect(positions(commonLog([shortened, best]))).toEqual([...positions(best), [4, 2]]);
  expect(commonLog([[], []])).toEqual([]);
});

test("lateWrites reports a write that began after the next primary had accepted one", () => {
  const write = (key: string, by: string, fromMs: number, toMs = fromMs + 5) => ({
    key,
    by,
    fromMs,
    toMs,
    seenAt: new Map<string, number>(),
  });
  const primaryTerms = [
    { node: "a", fromMs: 0 },
    { node: "b", fromMs: 100 },
    { node: "a", fromMs: 200 },
  ];
  const inOrder = [write("1", "a", 10), write("2", "a", 110), write("3", "b", 120), write("4", "a", 210)];
  expect(lateWrites(inOrder, primaryTerms)).toEqual([]);
  expect(lateWrites([...inOrder, write("5", "b", 220)], primaryTerms)).toEqual([
    expect.stringContaining("5: taken by b"),
  ]);
  expect(lateWrites([write("6", "c", 10)], primaryTerms)).toEqual([expect.stringContaining("never named")]);
});
