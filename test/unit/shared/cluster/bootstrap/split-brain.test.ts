import { expect, test } from "vitest";

import {
  ELECTION_MS,
  findDivergingRecovery,
  decideOnSplit,
  type LaterIncarnation,
  type LeaderEvidence,
  type SplitDecision,
} from "#shared/cluster/bootstrap/split-brain.ts";
import { epochMs } from "#shared/lib/time.ts";

const DEAD: LeaderEvidence = { led: false, ledMsAgo: 900_000, leaderlessMs: ELECTION_MS };
const LATER: LaterIncarnation = { recoveredMsAgo: 600_000, knowsSplit: false };

test.each<[string, Partial<LeaderEvidence>, Partial<LaterIncarnation>, SplitDecision]>([
  ["a survivor of a lost cluster", {}, {}, "gives_way"],
  ["never had a leader", { ledMsAgo: null }, {}, "gives_way"],
  ["only briefly leaderless", { leaderlessMs: ELECTION_MS - 1 }, {}, "waits"],
  ["has a leader", { led: true, ledMsAgo: 0, leaderlessMs: 0 }, {}, "stands"],
  ["has a leader just after the recovery", { led: true, ledMsAgo: 0 }, { recoveredMsAgo: 0 }, "stands"],
  ["had a leader after the recovery", { ledMsAgo: 599_999 }, {}, "stands"],
  ["lost its leader at the time of the recovery", { ledMsAgo: 600_000 }, {}, "gives_way"],
  ["leaderless, but the split is already known", {}, { knowsSplit: true }, "stands"],
])("reaction to a later incarnation: %s", (_who, own, later, expected) => {
  expect(decideOnSplit({ ...DEAD, ...own }, { ...LATER, ...later })).toBe(expected);
});

test("two incarnations diverge at the first recovery after the earlier one", () => {
  const at = epochMs(0);
  const second = { incarnation: 1, index: 10, at };
  const fourth = { incarnation: 3, index: 30, at };
  expect(findDivergingRecovery(1, [second, fourth])).toBe(second);
  expect(findDivergingRecovery(2, [second, fourth])).toBe(fourth);
  expect(findDivergingRecovery(3, [fourth, second])).toBe(fourth);
  expect(findDivergingRecovery(4, [second, fourth])).toBeNull();
});
