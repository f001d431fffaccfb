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
  ["the voter whose log is furthest", followers({ b: 5, c: 7, d: 6 }), undefined, "c"],
  ["the first voter when several are equally far", followers({ b: 7, c: 7, d: 7 }), undefined, "b"],
  ["a voter that answers, though a silent one is further", followers({ b: 9, c: 7 }, ["b"]), undefined, "c"],
  ["no learner", followers({ b: 5, learner: 9 }), undefined, "b"],
  ["only one of those given", followers({ b: 5, c: 7, d: 6 }), new Set(["b", "d"]), "d"],
  ["nobody when no voter answers", followers({ b: 5, c: 7 }, ["b", "c"]), undefined, null],
])("chooses %s", (_what, progress, among, chosen) => {
  expect(chooseTransferee(progress, among)).toBe(chosen);
});
