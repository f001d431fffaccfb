import { describe, expect, test } from "vitest";

import type { Message } from "#shared/cluster/consensus/raft-messages.ts";

import { configEntry, drain, ELECTION_TICKS, elect, entry, makeCore, sentOf, ticks } from "./core-harness.ts";

const to = "a";
const AGREED = { prevIndex: 1, prevTerm: 1, commit: 1 };

/** Returns one Raft message of each type, all with a higher term than the receiver's. */
const messages = (from: string): Message[] => [
  { type: "append", from, to, term: 7, ...AGREED, entries: [entry(2, 7)], commit: 2 },
  { type: "commit", from, to, term: 7, commit: 1 },
  { type: "heartbeat", from, to, term: 7, commit: 1, round: 1 },
  {
    type: "snapshot",
    from,
    to,
    term: 7,
    meta: { index: 9, term: 7, config: { voters: [from], outgoing: [], learners: [] } },
  },
  { type: "vote", from, to, term: 7, lastIndex: 9, lastTerm: 7, transfer: true },
  { type: "pre_vote", from, to, term: 7, lastIndex: 9, lastTerm: 7 },
  { type: "pre_vote_answer", from, to, term: 7, granted: false, asked: 2 },
  { type: "vote_answer", from, to, term: 7, granted: false },
  { type: "append_answer", from, to, term: 7, ok: false, index: 0, hintTerm: 0 },
  { type: "heartbeat_answer", from, to, term: 7, round: 1 },
  { type: "timeout_now", from, to, term: 7 },
];

describe("filtering by sender", () => {
  test.each(messages("x"))("ignores $type from a sender outside the configuration", (message) => {
    const [follower, leader] = [makeCore({ log: [1] }), makeCore({ log: [1] })];
    elect(leader);
    for (const core of [follower, leader]) {
      const before = core.status();
      core.step(message);
      expect(core.accepts(message)).toBe(false);
      expect(drain(core).sent).toEqual([]);
      expect(core.status()).toEqual(before);
    }
  });

  test("accepts messages from voters and learners", () => {
    for (const from of ["b", "l"]) {
      for (const message of messages(from)) expect(makeCore({ learners: ["l"] }).accepts(message)).toBe(true);
    }
  });
});

test("a member without a configuration accepts messages from any sender", () => {
  const core = makeCore({ voters: [] });
  expect(messages("x").every((message) => core.accepts(message))).toBe(true);
});

test("accepts messages from an unknown voter once a pulled log entry adds it", () => {
  const core = makeCore();
  const voteRequest: Message = {
    type: "vote",
    from: "d",
    to,
    term: 3,
    lastIndex: 2,
    lastTerm: 1,
    transfer: false,
  };
  ticks(core, ELECTION_TICKS);
  drain(core);
  core.step(voteRequest);
  expect(sentOf(drain(core), "vote_answer")).toEqual([]);
  core.feed([configEntry(2, 1, { voters: ["a", "b", "d"] })], 2);
  core.step(voteRequest);
  expect(sentOf(drain(core), "vote_answer")).toMatchObject([{ to: "d", granted: true }]);
});

describe("a leader removed from the voters", () => {
  const left = configEntry(2, 2, { voters: ["a", "b"] });
  const appends: Message = { type: "append", from: "c", to, term: 2, ...AGREED, entries: [left] };

  test("leads until the change is committed, then transfers leadership", () => {
    const core = makeCore();
    core.step(appends);
    expect(core.status().config.voters).toEqual(["a", "b"]);
    core.step({ type: "commit", from: "c", to, term: 2, commit: 2 });
    expect(core.status().commit).toBe(2);
    drain(core);
    core.step({ type: "timeout_now", from: "c", to, term: 2 });
    expect(core.status()).toMatchObject({ role: "candidate", term: 3 });
  });

  test("may campaign only until the change is committed", () => {
    const core = makeCore();
    core.step(appends);
    const campaigns: Message = {
      type: "vote",
      from: "c",
      to,
      term: 3,
      lastIndex: 2,
      lastTerm: 2,
      transfer: false,
    };
    expect(core.accepts(campaigns)).toBe(true);
    core.step({ type: "commit", from: "c", to, term: 2, commit: 2 });
    expect(core.accepts(campaigns)).toBe(false);
  });
});
