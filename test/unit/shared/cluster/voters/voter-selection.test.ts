import { describe, expect, test } from "vitest";

import { planVoters, type VoterView } from "#shared/cluster/voters/voter-selection.ts";
import { epochMs } from "#shared/lib/time.ts";

/**
 * A voter planning scenario. Members are letters, `a` leads, and uppercase means `joining`. `replacements` took over
 * another member's uid. `behind` is lag in log entries; `zones` has one letter per member.
 */
interface Case {
  readonly members: string;
  readonly voters: string;
  readonly learners?: string;
  readonly outgoing?: string;
  readonly alive?: string;
  readonly dead?: string;
  readonly failed?: string;
  readonly leaving?: string;
  readonly drained?: string;
  readonly offline?: string;
  readonly never?: string;
  readonly replacements?: string;
  readonly zones?: string;
  readonly pool?: number;
  readonly behind?: Readonly<Record<string, number>>;
}

const LAST = 1000;

const letters = (text: string): string[] => text.split("");

function view({
  members,
  voters,
  learners = "",
  outgoing = "",
  alive,
  dead = "",
  failed = "",
  leaving = "",
  drained = "",
  offline = "",
  never = "",
  replacements = "",
  zones = "",
  pool = 10,
  behind = {},
}: Case): VoterView {
  const peers = letters(members).map((name) => name.toLowerCase());
  return {
    self: "a",
    members: letters(members).map((name, i) => ({
      peer: name.toLowerCase(),
      uid: i + 1,
      status: name === name.toLowerCase() ? ("active" as const) : ("joining" as const),
      failedAt: failed.includes(name) ? epochMs(1) : null,
      rack_id: zones[i] ?? null,
      ...(drained.includes(name) && { outOfService: "drained" as const }),
      ...(offline.includes(name) && { outOfService: "offline" as const }),
      ...(never.includes(name) && { candidacy: "never" as const }),
      ...(replacements.includes(name.toLowerCase()) ? { tookOverAt: epochMs(1) } : {}),
    })),
    config: { voters: letters(voters), outgoing: letters(outgoing), learners: letters(learners) },
    alive: new Set(alive === undefined ? peers.filter((peer) => !dead.includes(peer)) : letters(alive)),
    dead: new Set(dead),
    leaving: new Set(leaving),
    poolSize: pool,
    progress: new Map(
      letters(voters + learners).map((peer) => [
        peer,
        { match: LAST - (behind[peer] ?? 0), active: alive?.includes(peer) ?? !dead.includes(peer) },
      ]),
    ),
    lastIndex: LAST,
  };
}

const plan = (what: Case): string | null => {
  const result = planVoters(view(what));
  return result === null ? null : `${result.voters.join("")}|${result.learners.join("")}`;
};

describe("planVoters", () => {
  test.each<[string, Case, string | null]>([
    ["one member", { members: "a", voters: "a" }, null],
    ["two members keep one voter", { members: "ab", voters: "a" }, null],
    ["joining members are ineligible", { members: "aBC", voters: "a" }, null],
    ["at three members, two become learners", { members: "abc", voters: "a" }, "a|bc"],
    [
      "no promotion while a learner lags",
      { members: "abc", voters: "a", learners: "bc", behind: { c: 101 } },
      null,
    ],
    [
      "caught-up learners are promoted together",
      { members: "abc", voters: "a", learners: "bc", behind: { c: 100 } },
      "abc|",
    ],
    ["an unresponsive third member does not count", { members: "abc", voters: "a", alive: "ab" }, null],
    ["a learner that is gone is dropped", { members: "abc", voters: "a", learners: "bc", alive: "ab" }, "a|"],
    ["a fourth member is a standby", { members: "abcd", voters: "abc" }, null],
    ["at five members, two become learners", { members: "abcde", voters: "abc" }, "abc|de"],
    ["a dead voter's replacement catches up", { members: "abcd", voters: "abc", dead: "c" }, "abc|d"],
    ["a learner replaces a dead voter", { members: "abcd", voters: "abc", learners: "d", dead: "c" }, "abd|"],
    ["a briefly unresponsive voter stays", { members: "abcd", voters: "abc", alive: "abd" }, null],
    ["a dead voter with no replacement stays", { members: "abc", voters: "abc", dead: "c" }, null],
    ["a drained voter with no replacement stays", { members: "abc", voters: "abc", drained: "c" }, null],
    ["so do two", { members: "abc", voters: "abc", drained: "bc" }, null],
    [
      "a drained voter stays while it is down",
      { members: "abc", voters: "abc", drained: "c", dead: "c" },
      null,
    ],
    ["a drained voter's replacement catches up", { members: "abcd", voters: "abc", drained: "c" }, "abc|d"],
    [
      "a learner replaces a drained voter",
      { members: "abcd", voters: "abc", learners: "d", drained: "c" },
      "abd|",
    ],
    [
      "a dead voter is replaced before a drained one",
      { members: "abcd", voters: "abc", learners: "d", drained: "c", dead: "b" },
      "adc|",
    ],
    [
      "a drained member that an older leader demoted gains no vote",
      { members: "abc", voters: "a", drained: "c" },
      null,
    ],
    ["an offline voter with no replacement stays", { members: "abc", voters: "abc", offline: "c" }, null],
    ["two offline voters of three leave one", { members: "abc", voters: "abc", offline: "bc" }, "a|"],
    ["a regular host loses its vote at once", { members: "abc", voters: "abc", never: "c" }, "a|"],
    ["a joining member replaces no voter", { members: "abcD", voters: "abc", dead: "c" }, null],
    ["no change without a quorum", { members: "abcd", voters: "abc", dead: "bc" }, null],
    ["no change during another change", { members: "abcde", voters: "abc", outgoing: "a" }, null],
    ["a removed voter's replacement catches up", { members: "abd", voters: "abc" }, "abc|d"],
    ["a removed voter is replaced", { members: "abd", voters: "abc", learners: "d" }, "abd|"],
    ["two remaining members keep one voter", { members: "ab", voters: "abc" }, "a|"],
    [
      "three voters stay while a replacement joins",
      { members: "abD", voters: "abc", replacements: "d", dead: "c" },
      null,
    ],
    [
      "three voters stay if a replacement's join is interrupted",
      { members: "abD", voters: "abc", replacements: "d", failed: "D", dead: "cd" },
      null,
    ],
    ["a joined replacement catches up", { members: "abd", voters: "abc", replacements: "d" }, "abc|d"],
    [
      "a vote stays vacant while the replacement lags",
      { members: "abd", voters: "abc", learners: "d", replacements: "d", behind: { d: 101 } },
      null,
    ],
    [
      "a caught-up replacement votes",
      { members: "abd", voters: "abc", learners: "d", replacements: "d" },
      "abd|",
    ],
    [
      "an eligible member beats a joining replacement",
      { members: "abDe", voters: "abc", replacements: "d" },
      "abc|e",
    ],
    [
      "a failed voter is kept in preference to a vacant vote",
      { members: "abcF", voters: "abce", failed: "c", replacements: "f" },
      "abc|",
    ],
    [
      "five voters with two vacancies shrink to three",
      { members: "abcFG", voters: "abcde", replacements: "fg" },
      "abc|",
    ],
    [
      "five voters with one vacancy stay five",
      { members: "abcdF", voters: "abcde", replacements: "f" },
      null,
    ],
    [
      "a leaving voter's vote is not held for a replacement",
      { members: "abD", voters: "abc", replacements: "d", leaving: "c" },
      "a|",
    ],
    ["no vote is held for a new member", { members: "abD", voters: "abc" }, "a|"],
    ["no vote is held for a rejoining voter", { members: "abC", voters: "abce", replacements: "c" }, "a|"],
    [
      "with four of five left, the three live members vote",
      { members: "abcd", voters: "abcde", dead: "b" },
      "acd|",
    ],
    ["a rejoining voter has lost its log and is replaced", { members: "abCd", voters: "abc" }, "abc|d"],
    [
      "five voters stay if one is dead with no replacement",
      { members: "abcde", voters: "abcde", dead: "e" },
      null,
    ],
    [
      "five voters shrink to three if two are dead",
      { members: "abcde", voters: "abcde", dead: "de" },
      "abc|",
    ],
    [
      "a spare replaces one of two dead voters out of five",
      { members: "abcdef", voters: "abcde", learners: "f", dead: "de" },
      "abcfd|",
    ],
    [
      "a failed member does not replace a dead voter",
      { members: "abcd", voters: "abc", dead: "c", failed: "d" },
      null,
    ],
    ["a failed member is ineligible", { members: "abc", voters: "a", failed: "c" }, null],
    ["a failed voter is replaced", { members: "abcd", voters: "abc", learners: "d", failed: "c" }, "abd|"],
    ["a failed voter with no replacement stays", { members: "abc", voters: "abc", failed: "c" }, null],
    ["a pool of one has one voter", { members: "abc", voters: "a", pool: 1 }, null],
    ["a pool of two has one voter and a standby", { members: "abc", voters: "a", pool: 2 }, null],
    ["a pool of four has three voters", { members: "abcde", voters: "abc", pool: 4 }, null],
    ["a shrinking pool drops voters", { members: "abcde", voters: "abcde", pool: 3 }, "abc|"],
    ["shrinking drops dead voters first", { members: "abcde", voters: "abcde", pool: 3, dead: "b" }, "acd|"],
    ["shrinking waits for a quorum", { members: "abcde", voters: "abcde", pool: 1, dead: "bcd" }, null],
    ["shrinking keeps the leader", { members: "abcde", voters: "abcde", pool: 2 }, "a|"],
    ["a leaving voter is replaced", { members: "abcd", voters: "abc", learners: "d", leaving: "c" }, "abd|"],
    ["three voters shrink to one if one leaves", { members: "abc", voters: "abc", leaving: "c" }, "a|"],
    [
      "a leaving sole voter hands over its vote",
      { members: "ab", voters: "a", learners: "b", leaving: "a" },
      "b|",
    ],
    ["the last voter cannot leave", { members: "a", voters: "a", leaving: "a" }, null],
    ["new voters come from other zones", { members: "abcde", voters: "a", zones: "xxxyz", pool: 3 }, "a|de"],
    [
      "the oldest member wins a tie between zones",
      { members: "abcd", voters: "a", zones: "xxyy", pool: 3 },
      "a|cb",
    ],
    ["the oldest win within a zone", { members: "abcd", voters: "a", zones: "xxxx" }, "a|bc"],
    [
      "a dead voter is replaced from its own zone",
      { members: "abcde", voters: "abc", dead: "c", zones: "xyzxz", pool: 3 },
      "abc|e",
    ],
    ["a crowded zone gives up one vote", { members: "abcd", voters: "abc", zones: "xxxy" }, "abc|d"],
    [
      "rebalancing drops the newest voter",
      { members: "abcd", voters: "abc", learners: "d", zones: "xxxy" },
      "abd|",
    ],
    [
      "rebalancing keeps the leader even if newest",
      { members: "bcad", voters: "bca", learners: "d", zones: "xyxz" },
      "acd|",
    ],
    ["rebalancing stops once balanced", { members: "abcd", voters: "abd", zones: "xxxy" }, null],
    [
      "rebalancing waits for an unresponsive voter",
      { members: "abcd", voters: "abc", alive: "abd", zones: "xxxy" },
      null,
    ],
    ["no rebalancing without a gain", { members: "abcd", voters: "abc", zones: "xyzx" }, null],
    ["a removed leader is replaced", { members: "bcd", voters: "abc", learners: "d", alive: "abcd" }, "bcd|"],
  ])("%s", (_what, input, expected) => {
    expect(plan(input)).toBe(expected);
  });
});
