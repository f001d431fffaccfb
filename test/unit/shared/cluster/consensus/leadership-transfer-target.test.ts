import { expect, test } from "vitest";

import { chooseTransferee } from "#shared/cluster/consensus/leadership-transfer-target.ts";

// Raft dissertation §3.10: a leader transfers leadership to a server whose log is up to date.

const config = { voters: ["a", "b", "c", "d"] };

function followers(matches: Readonly<Record<string, number>>, silent: readonly string[] = []) {
  const view = ([peer, match]: [string, number]) =>
    [peer, { match, active: !silent.includes(peer) }] as const;
  return { config, progress: new Map(Object.entries(matches).map(view)) };
}

test.each([
  ["the most up-to-date voter", followers({ b: 5, c: 7, d: 6 }), undefined, "c"],
  ["the first voter on a tie", followers({ b: 7, c: 7, d: 7 }), undefined, "b"],
  ["a responsive voter over an unresponsive one ahead", followers({ b: 9, c: 7 }, ["b"]), undefined, "c"],
  ["no learner", followers({ b: 5, learner: 9 }), undefined, "b"],
  ["only an allowed voter", followers({ b: 5, c: 7, d: 6 }), new Set(["b", "d"]), "d"],
  ["none if no voter responds", followers({ b: 5, c: 7 }, ["b", "c"]), undefined, null],
])("chooses %s", (_what, progress, among, chosen) => {
  expect(chooseTransferee(progress, among)).toBe(chosen);
});
