import { expect, test } from "vitest";

import { LogSourceSelector } from "#agent/cluster/registry/following/log-source-selector.ts";
import type { VoterConfig } from "#shared/cluster/consensus/raft-messages.ts";
import type { CoreStatus } from "#shared/cluster/consensus/raft-interface.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

const VOTERS: VoterConfig = { voters: ["a", "b", "c"], outgoing: [], learners: ["d"] };

function createFixture(self: string, status: Partial<CoreStatus> = {}) {
  const clock = new FakeClock();
  const loop = {
    status: { role: "follower", leader: "b", config: VOTERS, ...status } as CoreStatus,
    ended: false,
  };
  const seen = { pulls: false };
  const puller = { start: () => void (seen.pulls = true), stop: () => void (seen.pulls = false) };
  return { clock, loop, seen, source: new LogSourceSelector({ loop, clock, puller }, { self }) };
}

test.each([
  ["a voter with a live leader", "a", {}, false],
  ["a learner with a live leader", "d", {}, false],
  ["a member outside the Raft group", "e", {}, true],
  ["an outgoing voter", "e", { config: { ...VOTERS, outgoing: ["b", "e"] } }, true],
  ["an outgoing leader", "e", { role: "leader", leader: "e" } as const, false],
])("selects the log source for %s", (_what, self, status, pulls) => {
  const { source, seen } = createFixture(self, status);
  source.onTurn();
  expect(seen.pulls).toBe(pulls);
});

test("a voter pulls after 3 s without a leader, until it has one again", async () => {
  const { clock, loop, seen, source } = createFixture("a", { leader: null });
  source.onTurn();
  await clock.advance(2900);
  source.onTurn();
  expect(seen.pulls).toBe(false);
  await clock.advance(100);
  source.onTurn();
  expect(seen.pulls).toBe(true);
  loop.status = { ...loop.status, leader: "c" };
  source.onTurn();
  expect(seen.pulls).toBe(false);
});

test("stops pulling once consensus has ended", () => {
  const { loop, seen, source } = createFixture("e");
  source.onTurn();
  loop.ended = true;
  source.onTurn();
  expect(seen.pulls).toBe(false);
});
