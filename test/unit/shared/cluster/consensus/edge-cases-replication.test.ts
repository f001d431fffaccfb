import { describe, expect, test } from "vitest";

import { assert } from "#shared/lib/assert.ts";
import { APPENDS_IN_FLIGHT_MAX, INDEX_WAITERS_MAX, UNCOMMITTED_BYTES_MAX } from "#shared/lib/limits.ts";

import { ELECTION_TICKS, acknowledge, drain, elect, entry, makeCore, sentOf, ticks } from "./core-harness.ts";
import { Network } from "./fake-network.ts";

// Raft replication edge cases: divergent logs, lost or delayed messages, and backlog limits.

/** Returns the terms of a member's log entries from index 2 on. */
function terms(network: Network, id: string): (number | null)[] {
  const { lastIndex } = network.status(id);
  return Array.from({ length: lastIndex - 1 }, (_, i) => network.core(id).termAt(i + 2));
}

describe("divergent logs (figure 3.6 of the dissertation)", () => {
  const leader = [1, 1, 4, 4, 5, 5, 6, 6, 6];
  const followers: Record<string, { readonly log: readonly number[]; readonly refusals: number }> = {
    a: { log: leader.slice(0, -1), refusals: 1 },
    b: { log: [1, 1, 4], refusals: 1 },
    c: { log: [...leader, 6], refusals: 0 },
    d: { log: [...leader, 7, 7], refusals: 0 },
    e: { log: [1, 1, 4, 4, 4, 4], refusals: 2 },
    f: { log: [1, 1, 2, 2, 2, 3, 3, 3, 3, 3], refusals: 2 },
  };

  test("every follower converges on the leader's log with at most one rejection per extra term", () => {
    const voters = ["l", ...Object.keys(followers)];
    const logs = Object.entries(followers).map(([id, { log }]) => [id, { log }] as const);
    const network = new Network(
      { l: { log: leader }, ...Object.fromEntries(logs) },
      { common: { voters, term: 7 } },
    );
    network.tick("l", ELECTION_TICKS);
    expect(network.status("l")).toMatchObject({ role: "leader", term: 8 });
    network.tick("l", 3);
    for (const [id, { refusals }] of Object.entries(followers)) {
      expect(terms(network, id), id).toEqual([...leader, 8]);
      const refused = network.sentOf("append_answer").filter(({ from, ok }) => from === id && !ok);
      expect(refused.length, id).toBeLessThanOrEqual(refusals);
    }
  });

  // Logs are given as terms from index 2 on. `probe` is the index the leader tries after one rejection.
  test.each([
    { what: "the follower's tail is older", ours: [1, 3, 3, 3], theirs: [1, 2, 2, 2, 2], probe: 2 },
    { what: "the follower's tail is newer", ours: [1, 1, 1, 1], theirs: [1, 4, 4], probe: 2 },
    { what: "the follower's tail is newer and longer", ours: [1, 1], theirs: [4, 4, 4, 4, 5], probe: 1 },
    { what: "the follower is short", ours: [1, 1, 1, 4, 5], theirs: [1, 1], probe: 3 },
  ])("$what: one rejection is enough to find the matching index", ({ ours, theirs, probe }) => {
    const common = { voters: ["f", "l", "v"], term: 6 };
    const network = new Network({ l: { log: ours }, v: { log: ours }, f: { log: theirs } }, { common });
    network.tick("l", ELECTION_TICKS);
    const probes = network.sentOf("append").filter(({ to }) => to === "f");
    expect(probes.slice(0, 2).map(({ prevIndex }) => prevIndex)).toEqual([ours.length + 1, probe]);
    expect(network.sentOf("append_answer").filter(({ from, ok }) => from === "f" && !ok)).toHaveLength(1);
    expect(terms(network, "f")).toEqual([...ours, 7]);
  });

  test("a new leader's older-term entries replace newer uncommitted ones", () => {
    const network = new Network(
      {
        a: { log: [2], term: 2 },
        b: { log: [2], term: 3 },
        c: { log: [3], term: 3 },
        d: { log: [], term: 3 },
        e: { log: [], term: 3 },
      },
      { common: { voters: ["a", "b", "c", "d", "e"] } },
    );
    for (let i = 0; i < 3; i += 1) network.tick("a", ELECTION_TICKS);
    expect(network.leaders).toEqual(["a"]);
    network.tick("a", 3);
    const term = network.status("a").term;
    for (const id of network.ids) expect(terms(network, id), id).toEqual([2, term]);
  });

  test("ignores delayed messages from an earlier term", () => {
    const network = new Network({ a: {}, b: {}, c: {} });
    network.elect("a");
    network.propose("a", "x");
    network.isolate("a");
    network.tickAll(2 * ELECTION_TICKS);
    const [next = "none"] = network.leaders;
    network.propose(next, "y");
    network.heal();
    network.tickAll(2);
    const before = network.ids.map((id) => terms(network, id));
    const late = { from: "a", to: "c", term: 2, commit: 9 } as const;
    network.core("c").step({ type: "append", ...late, prevIndex: 2, prevTerm: 2, entries: [entry(3, 2)] });
    network.core("c").step({ type: "commit", ...late });
    network.core("c").step({ type: "timeout_now", from: "a", to: "c", term: 2 });
    network.settle();
    expect(network.ids.map((id) => terms(network, id))).toEqual(before);
    expect(network.leaders).toEqual([next]);
  });
});

describe("message loss between leader and follower", () => {
  const networkWithLeader = (appendBytesMax?: number): Network => {
    const common = appendBytesMax === undefined ? {} : { appendBytesMax };
    const network = new Network({ a: {}, b: {}, c: {} }, { common });
    network.elect("a");
    return network;
  };

  test("one heartbeat exchange recovers from lost acknowledgements", () => {
    const network = networkWithLeader();
    network.lose(({ from, to }) => from === "c" || (to === "c" && from === "b"));
    network.core("a").propose(["x"]);
    network.settle();
    expect(network.status("c")).toMatchObject({ lastIndex: 3, commit: 2 });
    expect(network.commands("b")).toEqual(["x"]);
    network.heal();
    network.tick("a");
    expect(network.commands("c")).toEqual(["x"]);
  });

  test("the next heartbeat makes up for a lost commit message", () => {
    const network = networkWithLeader();
    network.lose(({ type }) => type === "commit");
    network.propose("a", "x");
    expect(network.commands("a")).toEqual(["x"]);
    expect(network.commands("c")).toEqual([]);
    network.tick("a");
    expect(network.commands("c")).toEqual(["x"]);
  });

  test("after a whole window is lost, appends pause until a heartbeat response", () => {
    const network = networkWithLeader(1);
    network.isolate("c");
    const texts = Array.from({ length: APPENDS_IN_FLIGHT_MAX + 20 }, (_, i) => `x${i}`);
    network.sent = [];
    network.propose("a", ...texts);
    const toC = (): number => network.sentOf("append").filter(({ to }) => to === "c").length;
    expect(toC()).toBe(APPENDS_IN_FLIGHT_MAX);
    network.tick("a", ELECTION_TICKS - 1);
    expect(toC()).toBe(APPENDS_IN_FLIGHT_MAX);
    network.heal();
    network.tick("a", 2);
    expect(network.commands("c")).toEqual(texts);
  });

  test("each heartbeat response frees one slot in a full window", () => {
    const core = makeCore({ voters: ["a", "b"], appendBytesMax: 1 });
    elect(core);
    acknowledge(core, "b", 2);
    core.propose(Array.from({ length: APPENDS_IN_FLIGHT_MAX + 20 }, (_, i) => `x${i}`));
    expect(sentOf(drain(core), "append")).toHaveLength(APPENDS_IN_FLIGHT_MAX);
    for (let i = 0; i < 3; i += 1) {
      core.step({ type: "heartbeat_answer", from: "b", to: "a", term: 2, round: 0 });
      expect(sentOf(drain(core), "append")).toHaveLength(1);
    }
  });

  test("pipelining to an up-to-date follower reported unreachable resumes after one heartbeat", () => {
    const network = networkWithLeader();
    network.core("a").reportUnreachable("c");
    network.settle();
    network.tick("a");
    network.sent = [];
    network.lose(({ from }) => from === "c");
    network.propose("a", "x");
    network.propose("a", "y");
    expect(network.sentOf("append").filter(({ to }) => to === "c")).toHaveLength(2);
  });

  test("sends no appends to an unreachable follower until it responds", () => {
    const network = networkWithLeader();
    network.core("a").reportUnreachable("c");
    network.isolate("c");
    network.sent = [];
    network.propose("a", "x");
    network.propose("a", "y");
    expect(network.sentOf("append").filter(({ to }) => to === "c")).toEqual([]);
    network.heal();
    network.tick("a", 2);
    expect(network.commands("c")).toEqual(["x", "y"]);
  });

  test("a duplicated stale rejection does not reset acknowledged progress", () => {
    const core = makeCore({ voters: ["a", "b"] });
    elect(core);
    const refusal = {
      type: "append_answer",
      from: "b",
      to: "a",
      term: 2,
      ok: false,
      index: 1,
      hintTerm: 1,
    } as const;
    core.step(refusal);
    drain(core);
    acknowledge(core, "b", 2);
    drain(core);
    core.step(refusal);
    expect(core.status().progress.get("b")).toMatchObject({ match: 2, next: 3 });
    expect(drain(core).sent).toEqual([]);
  });
});

describe("reordered and delayed messages", () => {
  test("a late rejection of a reordered append does not rewind past the match index", () => {
    const leader = makeCore({ voters: ["a", "b"] });
    elect(leader);
    const follower = makeCore({ id: "b", voters: ["a", "b"], log: [2], term: 2 });
    acknowledge(leader, "b", 2);
    const appends = ["x", "y"].flatMap((text) => {
      leader.propose([text]);
      return sentOf(drain(leader), "append");
    });
    expect(appends.map(({ prevIndex }) => prevIndex)).toEqual([2, 3]);
    for (const append of appends.toReversed()) follower.step(append);
    const [refused, taken] = sentOf(drain(follower), "append_answer");
    expect([refused, taken]).toMatchObject([
      { ok: false, index: 2 },
      { ok: true, index: 3 },
    ]);
    assert(refused !== undefined && taken !== undefined, "both are answered");
    leader.step(taken);
    leader.reportUnreachable("b");
    leader.step(refused);
    drain(leader);
    leader.step({ type: "heartbeat_answer", from: "b", to: "a", term: 2, round: 0 });
    expect(sentOf(drain(leader), "append")).toMatchObject([{ prevIndex: 3, entries: [{ data: "y" }] }]);
  });

  test("acknowledges an append from before the follower's snapshot only up to its last entry", () => {
    const core = makeCore({ log: [2, 2, 2], term: 2, commit: 4 });
    drain(core);
    core.compact({ index: 4, term: 2, config: core.appliedConfig() }, 4);
    const append = {
      type: "append",
      from: "b",
      to: "a",
      term: 2,
      prevIndex: 1,
      prevTerm: 1,
      commit: 4,
    } as const;
    core.step({ ...append, entries: [entry(2, 2)] });
    expect(sentOf(drain(core), "append_answer")).toMatchObject([{ ok: true, index: 2 }]);
    core.step({ ...append, entries: [2, 3, 4, 5, 6].map((index) => entry(index, 2)) });
    expect(sentOf(drain(core), "append_answer")).toMatchObject([{ ok: true, index: 6 }]);
    expect(core.status()).toMatchObject({ firstIndex: 5, lastIndex: 6, commit: 4 });
  });
});

describe("the limit on uncommitted bytes", () => {
  const big = "x".repeat(1024 * 1024);
  const most = UNCOMMITTED_BYTES_MAX / big.length - 1;
  const entries = Array.from({ length: most }, (_, i) => entry(i + 2, 3, big));
  const append = { type: "append", to: "a", prevIndex: 1, prevTerm: 1, commit: 1 } as const;

  test("excludes entries that the feed commits at a new leader", () => {
    const core = makeCore();
    core.step({ ...append, from: "b", term: 3, entries });
    drain(core);
    elect(core);
    expect(core.propose([big])).toMatchObject({ ok: false, reason: "overloaded" });
    expect(core.feed(entries, most + 1)).toBe("taken");
    expect(core.status()).toMatchObject({ role: "leader", commit: most + 1 });
    expect(core.propose([big]).ok).toBe(true);
  });

  test("excludes entries that were overwritten before the election", () => {
    const core = makeCore();
    core.step({ ...append, from: "b", term: 3, entries });
    core.step({ ...append, from: "c", term: 4, entries: [entry(2, 4)] });
    drain(core);
    elect(core);
    expect(core.propose([big, big]).ok).toBe(true);
  });

  test("allows an oversized proposal when nothing is uncommitted", () => {
    const core = makeCore({ voters: ["a"] });
    ticks(core, 1);
    drain(core);
    const all = Array.from({ length: 2 * most }, () => big);
    expect(core.propose(all).ok).toBe(true);
    expect(core.propose(["x"])).toMatchObject({ reason: "overloaded" });
    drain(core);
    expect(core.propose(["x"]).ok).toBe(true);
  });
});

describe("pending reads", () => {
  test("are bounded, and are released when served or when leadership is lost", () => {
    const core = makeCore();
    elect(core);
    acknowledge(core, "b", 2);
    drain(core);
    const fill = (): void => {
      for (let i = 0; i < INDEX_WAITERS_MAX; i += 1) expect(core.readIndex(`r${i}`)).toBe(true);
      expect(core.readIndex("too many")).toBe(false);
    };
    fill();
    const [heartbeat] = sentOf(drain(core), "heartbeat");
    core.step({ type: "heartbeat_answer", from: "b", to: "a", term: 2, round: heartbeat?.round ?? 0 });
    expect(drain(core).reads).toHaveLength(INDEX_WAITERS_MAX);
    fill();
    core.step({ type: "heartbeat", from: "c", to: "a", term: 3, commit: 0, round: 0 });
    const { reads } = drain(core);
    expect(reads).toHaveLength(INDEX_WAITERS_MAX);
    expect(reads.every(({ index }) => index === null)).toBe(true);
  });
});
