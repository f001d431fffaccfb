import { describe, expect, test } from "vitest";

import type { SnapshotMeta } from "#shared/cluster/consensus/raft-messages.ts";
import type { Consensus } from "#shared/cluster/consensus/raft-interface.ts";
import { APPENDS_IN_FLIGHT_MAX } from "#shared/lib/limits.ts";

import { ELECTION_TICKS, acknowledge, drain, elect, entry, makeCore, sentOf, ticks } from "./core-harness.ts";
import { Network } from "./fake-network.ts";

// Raft snapshot edge cases: superseded, older than offered, unneeded, or offered by a deposed leader.

const config = { voters: ["a", "b", "c"], outgoing: [], learners: [] };
const meta = (index: number, term: number): SnapshotMeta => ({ index, term, config });

describe("a follower behind the leader's compacted log", () => {
  test("receives the snapshot and later entries after losing a full window", () => {
    const network = new Network({ a: {}, b: {}, c: {} }, { common: { appendBytesMax: 1 } });
    network.elect("a");
    network.propose("a", "before");
    network.isolate("c");
    const texts = Array.from({ length: APPENDS_IN_FLIGHT_MAX + 5 }, (_, i) => `x${i}`);
    network.propose("a", ...texts);
    network.compact("a");
    network.propose("a", "after");
    network.heal();
    network.tick("a", 3);
    expect(network.sentOf("snapshot").map(({ to }) => to)).toEqual(["c"]);
    expect(network.commands("c")).toEqual(["before", ...texts, "after"]);
    expect(network.status("a").progress.get("c")).toMatchObject({ match: network.status("a").lastIndex });
  });

  test("receives one snapshot and then the log from a new leader", () => {
    const network = new Network({ a: {}, b: {}, c: {} });
    network.elect("a");
    network.isolate("c");
    network.propose("a", "x", "y");
    network.compact("b");
    network.split(["b", "c"], ["a"]);
    network.tick("c", ELECTION_TICKS);
    network.tick("b", ELECTION_TICKS);
    network.tick("b", ELECTION_TICKS);
    expect(network.status("b").role).toBe("leader");
    network.propose("b", "z");
    network.tick("b", 2);
    expect(network.sentOf("snapshot").filter(({ from }) => from === "b")).toHaveLength(1);
    expect(network.commands("c")).toEqual(["x", "y", "z"]);
  });
});

describe("a leader waiting for a follower to install a snapshot", () => {
  /** Returns a leader that retains indexes 4 to 6 and has offered follower `c` its snapshot at index 5. */
  function waiting(): Consensus {
    const core = makeCore();
    elect(core);
    core.propose(["x", "y", "z", "w"]);
    drain(core);
    acknowledge(core, "b", 6);
    drain(core);
    core.compact(meta(5, 2), 3);
    core.step({ type: "append_answer", from: "c", to: "a", term: 2, ok: false, index: 0, hintTerm: 0 });
    expect(sentOf(drain(core), "snapshot")).toMatchObject([{ to: "c", meta: { index: 5 } }]);
    return core;
  }

  test("resumes appends once the follower reaches the retained log, even below the offered index", () => {
    const core = waiting();
    acknowledge(core, "c", 3);
    expect(sentOf(drain(core), "append")).toMatchObject([
      { to: "c", prevIndex: 3, entries: [{ index: 4 }, { index: 5 }, { index: 6 }] },
    ]);
  });

  test("keeps waiting while the follower is behind the retained log", () => {
    const core = waiting();
    acknowledge(core, "c", 2);
    core.propose(["v"]);
    expect(sentOf(drain(core), "append").filter(({ to }) => to === "c")).toEqual([]);
    expect(core.status().progress.get("c")).toMatchObject({ match: 2 });
  });

  test("ignores rejections", () => {
    const core = waiting();
    core.step({ type: "append_answer", from: "c", to: "a", term: 2, ok: false, index: 6, hintTerm: 2 });
    expect(drain(core).sent).toEqual([]);
  });

  test("counts the follower as alive", () => {
    const core = waiting();
    for (let i = 0; i < 3 * ELECTION_TICKS; i += 1) {
      core.tick();
      core.step({ type: "heartbeat_answer", from: "c", to: "a", term: 2, round: 0 });
      drain(core);
    }
    expect(core.status().role).toBe("leader");
  });
});

describe("a follower that fetches a snapshot", () => {
  const offer = { type: "snapshot", from: "b", to: "a", term: 4, meta: meta(9, 3) } as const;

  test("installs it after a leader change without acknowledging it to the new leader", () => {
    const core = makeCore();
    core.step(offer);
    core.step({ type: "heartbeat", from: "c", to: "a", term: 5, commit: 0, round: 0 });
    drain(core);
    expect(core.installSnapshot(meta(9, 3))).toBe(true);
    const drained = drain(core);
    expect(drained.readies[0]).toMatchObject({ snapshot: { index: 9 } });
    expect(sentOf(drained, "append_answer")).toEqual([]);
  });

  test("accepts subsequent appends and acknowledges once both are saved", () => {
    const core = makeCore();
    core.step(offer);
    core.installSnapshot(meta(9, 3));
    const append = { type: "append", from: "b", to: "a", term: 4, prevIndex: 9, prevTerm: 3 } as const;
    core.step({ ...append, entries: [entry(10, 4)], commit: 10 });
    const ready = core.ready();
    expect(ready).toMatchObject({
      snapshot: { index: 9 },
      entries: [{ index: 10 }],
      committed: [],
      sendNow: [],
    });
    expect(ready.sendAfter.map(({ type }) => type)).toEqual(["append_answer", "append_answer"]);
    core.advance(ready);
    expect(drain(core).committed.map(({ index }) => index)).toEqual([10]);
  });

  test("discards it if the log has caught up meanwhile", () => {
    const core = makeCore();
    core.step({ ...offer, meta: meta(3, 2) });
    const append = { type: "append", from: "b", to: "a", term: 4, prevIndex: 1, prevTerm: 1 } as const;
    core.step({ ...append, entries: [entry(2, 2), entry(3, 2), entry(4, 4)], commit: 4 });
    drain(core);
    expect(core.installSnapshot(meta(3, 2))).toBe(false);
    expect(core.status()).toMatchObject({ commit: 4, lastIndex: 4 });
  });

  test("rejects an offer from an earlier term with the current term", () => {
    const core = makeCore({ term: 6 });
    core.step(offer);
    expect(drain(core).sent).toMatchObject([{ type: "append_answer", term: 6, ok: false }]);
    expect(core.status()).toMatchObject({ leader: null, term: 6 });
  });

  test("stops campaigning on an offer from the current term's leader", () => {
    const core = makeCore({ term: 4 });
    ticks(core, ELECTION_TICKS);
    core.step(offer);
    expect(core.status()).toMatchObject({ role: "follower", leader: "b", term: 4 });
  });
});
