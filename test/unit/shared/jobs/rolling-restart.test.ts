import { expect, test } from "vitest";

import { rollingRestartJob, votersBlockingRestart } from "#shared/jobs/rolling-restart.ts";

test("each host has a step of its own, and the leader comes last", () => {
  expect(rollingRestartJob(["a", "b", "c", "b"], "a").ops).toMatchObject([
    { steps: ["b", "c", "a"].map((peer) => ({ tasks: [{ peer }] })) },
  ]);
});

test.for([
  ["a", "", ""],
  ["abc", "", ""],
  ["abc", "c", "c"],
  ["bcd", "c", ""],
  ["abcd", "d", "d"],
  ["abcde", "e", ""],
  ["abcde", "de", "de"],
] as const)("with voters %j, of which %j are down, host a waits for %j", ([voters, down, awaited]) => {
  expect(votersBlockingRestart("a", voters.split(""), (peer) => !down.includes(peer)).join("")).toBe(awaited);
});
