import { beforeEach, describe, expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { BUCKETS, BucketHashes, bucketOf } from "#shared/cluster/membership/table-bucket-hashes.ts";
import type { GossipUpdate, SwimBody, SwimMessage } from "#shared/cluster/membership/swim-messages.ts";
import { Swim, TICK_MS, type SwimEffect, type SwimEvent } from "#shared/cluster/membership/swim-protocol.ts";

/** Runs SWIM for one agent named `me` and records its messages. The test plays all peers. */
class SwimHarness {
  readonly swim: Swim;
  nowMs = 0;
  sent: { readonly to: string; readonly message: SwimMessage }[] = [];
  changed: string[] = [];
  /** Time of the last non-SWIM traffic from each peer. */
  readonly heardMs = new Map<string, number>();

  constructor(peers: readonly string[], seed = 1) {
    const prng = new Prng(seed);
    this.swim = new Swim({
      self: "me",
      incarnation: 100,
      random: () => prng.next(),
      heardMsAgo: (peer) => this.nowMs - (this.heardMs.get(peer) ?? -Infinity),
    });
    this.step({ type: "members", peers: ["me", ...peers] });
  }

  step(event: SwimEvent): void {
    const { idleMs } = this.swim;
    const early = event.type === "tick" && event.lateMs === 0 && idleMs > TICK_MS;
    const effects: readonly SwimEffect[] = this.swim.step(event);
    // The real driver sleeps through ticks within `idleMs`, so those ticks must have no effects.
    if (early && effects.length > 0) throw new Error(`a tick brought something ${idleMs} ms early`);
    for (const effect of effects) {
      if (effect.type === "send") this.sent.push(effect);
      else this.changed.push(effect.peer);
    }
  }

  /** Advances the simulated clock one tick at a time. */
  advance(ms: number): void {
    for (const end = this.nowMs + ms; this.nowMs < end;) {
      this.nowMs += TICK_MS;
      this.step({ type: "tick", nowMs: this.nowMs, wallMs: this.nowMs, lateMs: 0 });
    }
  }

  receive(from: string, body: SwimBody, rumours: GossipUpdate[] = [], incarnation = 10): void {
    const message: SwimMessage = { ...body, incarnation, rumours };
    this.step({ type: "received", from, message, nowMs: this.nowMs });
  }

  take(type: SwimMessage["type"]): { readonly to: string; readonly message: SwimMessage }[] {
    const taken = this.sent.filter(({ message }) => message.type === type);
    this.sent = this.sent.filter(({ message }) => message.type !== type);
    return taken;
  }

  /** Advances the clock by `ms`, acknowledging every probe sent to the given peers. */
  advanceWithAcks(ms: number, responsive: readonly string[]): void {
    for (let passed = 0; passed < ms; passed += TICK_MS) {
      this.advance(TICK_MS);
      for (const { to, message } of this.take("ping")) {
        if (message.type === "ping" && responsive.includes(to))
          this.receive(to, { type: "ack", seq: message.seq });
      }
    }
  }

  status(peer: string): string | undefined {
    return this.swim.view(peer)?.status;
  }
}

const gossip = { type: "gossip" } as const;
const suspect = (peer: string, by: string, incarnation = 10): GossipUpdate => ({
  peer,
  status: "suspect",
  incarnation,
  by,
});
const alive = (peer: string, incarnation: number): GossipUpdate => ({
  peer,
  status: "alive",
  incarnation,
});

let harness: SwimHarness;
beforeEach(() => {
  harness = new SwimHarness(["a", "b", "c", "d", "e"]);
});

describe("probes (SWIM, sections 4.1 and 4.3)", () => {
  test("probes one member per second, each once per round", () => {
    const rounds: string[] = [];
    for (let tick = 0; tick < 100; tick += 1) {
      harness.advance(TICK_MS);
      for (const { to, message } of harness.take("ping")) {
        rounds.push(to);
        if (message.type === "ping") harness.receive(to, { type: "ack", seq: message.seq });
      }
    }
    expect(rounds).toHaveLength(10);
    expect(rounds.slice(0, 5).toSorted()).toEqual(["a", "b", "c", "d", "e"]);
    expect(rounds.slice(5).toSorted()).toEqual(["a", "b", "c", "d", "e"]);
  });

  /**
   * Advances the clock with all probes acknowledged and constant non-SWIM traffic from peer `a`. Returns the times at
   * which `a` was probed.
   */
  function advanceWithTraffic(chatty: SwimHarness, ms: number): number[] {
    const requests: number[] = [];
    for (const end = chatty.nowMs + ms; chatty.nowMs < end;) {
      chatty.heardMs.set("a", chatty.nowMs + TICK_MS - 400);
      chatty.advance(TICK_MS);
      for (const { to, message } of chatty.take("ping")) {
        if (to === "a") requests.push(chatty.nowMs);
        if (message.type === "ping") chatty.receive(to, { type: "ack", seq: message.seq });
      }
    }
    return requests;
  }

  test("a member that sends probes itself is still probed", () => {
    const chatty = new SwimHarness(["a", "b"]);
    const probes = Array.from({ length: 12 }, (_, seq) => {
      chatty.receive("a", { type: "ping", seq, table: 0 });
      return advanceWithTraffic(chatty, 5000);
    });
    expect(probes.flat().length).toBeGreaterThanOrEqual(5);
  });

  test("a member with recent non-SWIM traffic counts as seen and is probed only every ten seconds", () => {
    const chatty = new SwimHarness(["a", "b"]);
    const requests = advanceWithTraffic(chatty, 60_000);
    expect(requests.length).toBeGreaterThanOrEqual(5);
    expect(requests.length).toBeLessThanOrEqual(6);
    expect(chatty.nowMs - (chatty.swim.view("a")?.heardMs ?? 0)).toBeLessThanOrEqual(2000);
    // Peer `a` stops sending immediately after a probe.
    while (advanceWithTraffic(chatty, 1000).length === 0);
    chatty.advance(3000);
    expect(chatty.take("ping").some(({ to }) => to === "a")).toBe(true);
  });

  test.each([
    ["is suspected", 2, (chatty: SwimHarness): void => chatty.receive("b", gossip, [suspect("a", "b")])],
    [
      "is monitored by an agent that stalled",
      1, // Only one probe is expected, since its ack restores local health.
      (chatty: SwimHarness): void =>
        chatty.step({ type: "tick", nowMs: chatty.nowMs, wallMs: chatty.nowMs, lateMs: 1000 }),
    ],
  ])("a member that %s is probed despite recent traffic", (_why, times, then) => {
    const chatty = new SwimHarness(["a", "b"]);
    advanceWithTraffic(chatty, 13_000);
    expect(advanceWithTraffic(chatty, 3000)).toEqual([]);
    then(chatty);
    expect(advanceWithTraffic(chatty, 3000).length).toBeGreaterThanOrEqual(times);
  });

  test("repeats a ping after 250 ms, and once more with the indirect probes", () => {
    harness.advance(TICK_MS);
    const [first] = harness.take("ping");
    harness.advance(200);
    expect(harness.take("ping")).toEqual([]);
    harness.advance(TICK_MS);
    expect(harness.take("ping")).toEqual([first]);
    harness.advance(600);
    expect(harness.take("ping")).toEqual([first]);
  });

  test("probes through three helpers after 500 ms and suspects the target after 1 s", () => {
    harness.advance(TICK_MS);
    const [ping] = harness.take("ping");
    const target = ping?.to ?? "";
    harness.advance(400);
    expect(harness.take("ping_req")).toEqual([]);
    harness.advance(100);
    const requests = harness.take("ping_req");
    expect(requests).toHaveLength(3);
    expect(new Set(requests.map(({ to }) => to)).size).toBe(3);
    expect(requests.map(({ to }) => to)).not.toContain(target);
    expect(harness.status(target)).toBe("alive");
    harness.advance(500);
    expect(harness.status(target)).toBe("suspect");
    expect(harness.changed).toContain(target);
  });

  test("accepts an ack relayed by a helper but ignores an unsolicited one", () => {
    harness.advance(TICK_MS);
    const [ping] = harness.take("ping");
    const target = ping?.to ?? "";
    harness.advance(500);
    const [requests] = harness.take("ping_req");
    if (requests?.message.type !== "ping_req") throw new Error("nobody was asked");
    harness.receive(requests.to, { type: "ack", seq: requests.message.seq });
    harness.advance(500);
    expect(harness.status(target)).toBe("alive");
    expect(harness.swim.view(target)?.heardMs).toBe(600);

    harness = new SwimHarness(["a", "b"]);
    harness.advance(TICK_MS);
    const [second] = harness.take("ping");
    if (second?.message.type !== "ping") throw new Error("nobody was probed");
    harness.receive(second.to === "a" ? "b" : "a", { type: "ack", seq: second.message.seq });
    harness.advance(1000);
    expect(harness.status(second.to)).toBe("suspect");
  });

  test("a probe sent before the member's first message causes no suspicion", () => {
    harness.advance(TICK_MS);
    const target = harness.take("ping")[0]?.to ?? "";
    harness.advance(900);
    harness.receive(target, gossip);
    harness.advance(TICK_MS);
    expect(harness.status(target)).toBe("alive");
  });

  test("as a helper, relays the ping and the ack, or sends a nack on timeout", () => {
    harness.receive("a", { type: "ping_req", seq: 77, target: "b" });
    const [ping] = harness.take("ping");
    expect(ping?.to).toBe("b");
    if (ping?.message.type !== "ping") throw new Error("no ping");
    harness.receive("b", { type: "ack", seq: ping.message.seq });
    expect(harness.take("ack")).toMatchObject([{ to: "a", message: { type: "ack", seq: 77 } }]);

    harness.receive("a", { type: "ping_req", seq: 78, target: "c" });
    harness.advance(200);
    expect(harness.take("ping").filter(({ to }) => to === "c")).toHaveLength(2);
    expect(harness.take("nack")).toEqual([]);
    harness.advance(200);
    expect(harness.take("nack")).toMatchObject([{ to: "a", message: { type: "nack", seq: 78 } }]);
    harness.advance(2000);
    expect(harness.take("nack")).toEqual([]);
  });

  test("ignores messages from and about non-members", () => {
    harness.receive("a", { type: "ping_req", seq: 77, target: "stranger" });
    harness.receive("stranger", { type: "ping", seq: 5, table: 0 });
    harness.receive("a", gossip, [alive("stranger", 5)]);
    expect(harness.sent).toEqual([]);
    expect(harness.swim.view("stranger")).toBeNull();
  });
});

describe("suspicion and refutation (SWIM, section 4.2)", () => {
  test("only a higher incarnation clears a suspicion", () => {
    harness.receive("a", gossip, [suspect("b", "a")]);
    harness.receive("b", gossip, [], 10);
    expect(harness.status("b")).toBe("suspect");
    harness.receive("c", gossip, [alive("b", 11)]);
    expect(harness.status("b")).toBe("alive");
  });

  test("independent confirmations shorten the suspicion timeout; duplicates do not", () => {
    // The suspect acks at its old incarnation, so the suspicion is neither confirmed locally nor refuted.
    const waits = [[], ["c"], ["c", "d"]].map((further) => {
      harness = new SwimHarness(["a", "b", "c", "d", "e"]);
      harness.receive("b", gossip);
      harness.receive("a", gossip, [suspect("b", "a")]);
      for (const by of further)
        harness.receive("e", gossip, [suspect("b", by), suspect("b", by), suspect("b", "a")]);
      while (harness.status("b") !== "dead") harness.advanceWithAcks(TICK_MS, ["a", "b", "c", "d", "e"]);
      return harness.nowMs;
    });
    expect(waits).toEqual([22_700, 10_800, 3800]);
  });

  test("refutes claims about itself with a higher incarnation", () => {
    harness.receive("a", gossip, [suspect("me", "a", 100)]);
    expect(harness.swim.incarnation).toBe(101);
    harness.receive("a", gossip, [suspect("me", "c", 100)]);
    expect(harness.swim.incarnation).toBe(101);
    harness.receive("a", gossip, [{ peer: "me", status: "dead", incarnation: 500 }]);
    expect(harness.swim.incarnation).toBe(501);
    harness.advance(200);
    const gossiped = harness.take("gossip").flatMap(({ message }) => message.rumours ?? []);
    expect(gossiped).toContainEqual({ peer: "me", status: "alive", incarnation: 501 });
  });

  test("a member that left does not refute and keeps the status left", () => {
    harness.step({ type: "leave" });
    harness.receive("a", gossip, [suspect("me", "a", 100)]);
    expect(harness.swim.view("me")).toMatchObject({ status: "left", incarnation: 100 });
    harness.receive("a", gossip, [{ peer: "b", status: "left", incarnation: 10 }]);
    harness.receive("b", gossip);
    harness.receive("a", gossip, [suspect("b", "a"), { peer: "b", status: "dead", incarnation: 10 }]);
    expect(harness.status("b")).toBe("left");
  });

  test("canceling a leave gossips alive at a higher incarnation", () => {
    harness.step({ type: "leave" });
    harness.advance(200);
    harness.sent = [];
    harness.step({ type: "stay" });
    expect(harness.swim.view("me")).toMatchObject({ status: "alive", incarnation: 101 });
    harness.advance(200);
    const gossiped = harness.take("gossip").flatMap(({ message }) => message.rumours ?? []);
    expect(gossiped).toContainEqual({ peer: "me", status: "alive", incarnation: 101 });
    harness.receive("a", gossip, [suspect("me", "a", 101)]);
    expect(harness.swim.incarnation).toBe(102);
  });

  test("rejoining after a leave uses a higher incarnation", () => {
    harness.step({ type: "leave" });
    harness.step({ type: "members", peers: [] });
    harness.step({ type: "members", peers: ["me", "a"] });
    expect(harness.swim.view("me")).toMatchObject({ status: "alive", incarnation: 101 });
    harness.receive("a", gossip, [{ peer: "me", status: "left", incarnation: 100 }]);
    expect(harness.swim.incarnation).toBe(101);
  });

  test("buddy system: messages to a suspect carry the suspicion (Lifeguard, section IV-C)", () => {
    harness.receive("a", gossip, [suspect("b", "a")]);
    harness.advance(3000); // Wait until the suspicion has left the gossip queue.
    harness.sent = [];
    harness.receive("b", { type: "ping", seq: 9, table: 0 });
    const [ack] = harness.take("ack");
    expect(ack?.message.rumours).toContainEqual(suspect("b", "a"));
  });

  test("a higher incarnation in any message ends suspicion and death", () => {
    harness.receive("a", gossip, [{ peer: "b", status: "dead", incarnation: 10 }]);
    expect(harness.status("b")).toBe("dead");
    harness.receive("b", { type: "ping", seq: 9, table: 0 }, [], 2000);
    expect(harness.swim.view("b")).toMatchObject({ status: "alive", incarnation: 2000 });
  });
});

describe("connections", () => {
  const silent = (): void => {
    for (const { to, message } of harness.take("ping_req")) {
      if (message.type === "ping_req") harness.receive(to, { type: "nack", seq: message.seq });
    }
  };

  test("a disconnect triggers a probe; if all helpers fail, the member is suspect before it is dead", () => {
    harness.step({ type: "disconnected", peer: "b", nowMs: 0 });
    expect(harness.take("ping").map(({ to }) => to)).toEqual(["b"]);
    silent();
    expect(harness.status("b")).toBe("suspect");
    const accusers = [suspect("b", "c", 0), suspect("b", "d", 0)];
    harness.receive("c", gossip, accusers);
    harness.advanceWithAcks(1800, ["a", "c", "d", "e"]);
    expect(harness.status("b")).toBe("suspect");
    harness.advanceWithAcks(200, ["a", "c", "d", "e"]);
    expect(harness.status("b")).toBe("dead");
  });

  test("a disconnected member stays alive if a helper reaches it", () => {
    harness.step({ type: "disconnected", peer: "b", nowMs: 0 });
    const [first] = harness.take("ping_req");
    if (first?.message.type !== "ping_req") throw new Error("nobody was asked");
    harness.receive(first.to, { type: "ack", seq: first.message.seq });
    harness.advanceWithAcks(1000, ["a", "c", "d", "e"]);
    expect(harness.status("b")).toBe("alive");
  });

  test("skips disconnected helpers and nacks a disconnected target immediately", () => {
    for (const peer of ["b", "c", "d"]) harness.step({ type: "disconnected", peer, nowMs: 0 });
    harness.take("ping_req");
    harness.step({ type: "disconnected", peer: "e", nowMs: 0 });
    expect(harness.take("ping_req").map(({ to }) => to)).toEqual(["a"]);
    harness.receive("a", { type: "ping_req", seq: 4, target: "b" });
    expect(harness.take("nack")).toMatchObject([{ to: "a", message: { seq: 4 } }]);
  });

  test("a disconnect during a probe starts indirect probes immediately", () => {
    harness.advance(TICK_MS);
    const target = harness.take("ping")[0]?.to ?? "";
    harness.step({ type: "disconnected", peer: target, nowMs: harness.nowMs });
    expect(harness.take("ping_req")).toHaveLength(3);
    expect(harness.take("ping")).toEqual([]);
    harness.advance(500);
    expect(harness.take("ping_req")).toEqual([]);
  });

  test("a disconnect during a relayed probe sends exactly one immediate nack", () => {
    harness.receive("a", { type: "ping_req", seq: 77, target: "b" });
    harness.step({ type: "disconnected", peer: "b", nowMs: harness.nowMs });
    expect(harness.take("nack")).toMatchObject([{ to: "a", message: { seq: 77 } }]);
    harness.advanceWithAcks(1000, ["a", "c", "d", "e"]);
    expect(harness.take("nack")).toEqual([]);
  });

  test("a dead member's reconnect triggers a table comparison, at most once a second", () => {
    for (const peer of ["b", "c"]) {
      harness.receive("a", gossip, [{ peer, status: "dead", incarnation: 10 }]);
    }
    harness.sent = [];
    harness.advance(TICK_MS);
    harness.step({ type: "connected", peer: "b", nowMs: harness.nowMs });
    harness.step({ type: "connected", peer: "c", nowMs: harness.nowMs });
    expect(harness.take("compare").map(({ to }) => to)).toEqual(["b"]);
    expect(harness.take("ping").map(({ to }) => to)).toEqual(expect.arrayContaining(["b", "c"]));
    harness.advance(1000);
    harness.step({ type: "connected", peer: "c", nowMs: harness.nowMs });
    expect(harness.take("compare").map(({ to }) => to)).toEqual(["c"]);
  });
});

describe("local state and health", () => {
  test("a local stall postpones suspicion timeouts and worsens local health", () => {
    harness.advanceWithAcks(3000, ["a", "b", "c", "d", "e"]);
    harness.receive("a", gossip, [suspect("b", "a"), suspect("b", "c"), suspect("b", "d")]);
    harness.advanceWithAcks(3000, ["a", "b", "c", "d", "e"]);
    const before = harness.swim.health;
    harness.nowMs += 60_000;
    harness.step({ type: "tick", nowMs: harness.nowMs, wallMs: harness.nowMs, lateMs: 60_000 - TICK_MS });
    expect(harness.swim.health).toBe(before + 1);
    expect(["a", "b", "c", "d", "e"].map((peer) => harness.status(peer))).not.toContain("dead");
    harness.receive("b", gossip, [], 11);
    expect(harness.status("b")).toBe("alive");
  });

  test("unresponsive helpers worsen local health and slow probing; acks restore it", () => {
    harness.advance(1100);
    expect(harness.swim.health).toBe(3);
    const requests = new Set(harness.take("ping").map(({ to }) => to));
    harness.advance(3900);
    for (const { to } of harness.take("ping")) expect(requests).toContain(to);
    harness.advance(TICK_MS);
    expect(harness.take("ping")).toHaveLength(1);
    harness.advanceWithAcks(60_000, ["a", "b", "c", "d", "e"]);
    expect(harness.swim.health).toBe(0);
  });

  test("drops a removed member and adds a new one as not yet seen", () => {
    harness.receive("a", gossip, [suspect("b", "a")]);
    harness.step({ type: "members", peers: ["me", "a", "z"] });
    expect(harness.swim.view("b")).toBeNull();
    expect(harness.swim.view("z")).toMatchObject({ status: "alive", incarnation: 0, heardMs: null });
    harness.sent = [];
    harness.advance(500);
    const about = harness.sent.flatMap(({ message }) => (message.rumours ?? []).map(({ peer }) => peer));
    expect(about).not.toContain("b");
  });

  test.each([1, 2, 3, 4, 5, 6, 7, 8])(
    "a late timer extends pending probes by the delay (%i00 ms)",
    (late) => {
      harness.advance(TICK_MS);
      const target = harness.take("ping")[0]?.to ?? "";
      harness.nowMs += late * 100;
      harness.step({ type: "tick", nowMs: harness.nowMs, wallMs: harness.nowMs, lateMs: (late - 1) * 100 });
      harness.advance(800);
      expect(harness.status(target)).toBe("alive");
      harness.advance(2 * TICK_MS);
      expect(harness.status(target)).toBe("suspect");
    },
  );
});

describe("comparing tables", () => {
  const ALL = Array.from({ length: BUCKETS }, (_, i) => i);
  const ping = (table: number) => ({ type: "ping", seq: 9, table }) as const;
  const ownTable = (): number => {
    harness.receive("a", { type: "ping_req", seq: 1, target: "e" });
    const [sent] = harness.take("ping");
    return sent?.message.type === "ping" ? sent.message.table : -1;
  };

  test("sends no sync traffic while the table hashes match", () => {
    for (const peer of ["a", "b", "c", "d", "e"]) harness.receive(peer, gossip);
    harness.advanceWithAcks(5000, ["a", "b", "c", "d", "e"]);
    const table = ownTable();
    harness.advanceWithAcks(1000, ["a", "b", "c", "d", "e"]);
    harness.sent = [];
    for (let i = 0; i < 60; i += 1) {
      harness.receive("a", ping(table));
      harness.advanceWithAcks(1000, ["a", "b", "c", "d", "e"]);
    }
    expect(new Set(harness.sent.map(({ message }) => message.type))).toEqual(new Set(["ack"]));
    expect(harness.sent.every(({ message }) => message.rumours === undefined)).toBe(true);
  });

  test("a mismatch lasting two seconds triggers a comparison with the latest sender", () => {
    harness.receive("a", ping(1));
    harness.advanceWithAcks(1000, ["a", "b", "c", "d", "e"]);
    harness.receive("b", ping(1));
    expect(harness.take("compare")).toEqual([]);
    harness.advanceWithAcks(1000, ["a", "b", "c", "d", "e"]);
    harness.receive("c", ping(1));
    expect(harness.take("compare").map(({ to }) => to)).toEqual(["c"]);
  });

  test("responds to compare with only the members of differing buckets", () => {
    for (const peer of ["a", "b", "c"]) harness.receive(peer, gossip);
    harness.sent = [];
    // The peer's table holds only `a`, with the same status as the local table.
    const theirs = new BucketHashes();
    theirs.set("a", "alive 10");
    harness.receive("d", { type: "compare", table: theirs.buckets });
    const [sync, ...more] = harness.take("sync");
    expect([sync?.to, more]).toEqual(["d", []]);
    if (sync?.message.type !== "sync") throw new Error("no answer");
    expect(new Set(sync.message.buckets)).toEqual(new Set(["b", "c", "d", "me"].map(bucketOf)));
    expect(sync.message.members).toHaveLength(4);
    expect(sync.message.members).toEqual(
      expect.arrayContaining([alive("b", 10), alive("c", 10), alive("d", 10), alive("me", 100)]),
    );
    theirs.set("b", "alive 10");
    theirs.set("c", "alive 10");
    theirs.set("d", "alive 10");
    theirs.set("me", "alive 100");
    harness.receive("d", { type: "compare", table: theirs.buckets });
    expect(harness.take("sync")).toEqual([]);
  });

  test("merges a sync and replies once with the entries that still differ", () => {
    harness.receive("c", gossip);
    harness.receive("a", gossip, [suspect("b", "c")]);
    harness.take("gossip");
    const members = [alive("a", 10), alive("c", 50), alive("me", 100), alive("b", 10)];
    harness.receive("a", { type: "sync", buckets: ALL, members });
    expect(harness.swim.view("c")).toMatchObject({ incarnation: 50 });
    const [reply, ...more] = harness.take("sync");
    expect(more).toEqual([]);
    expect(reply).toMatchObject({ to: "a", message: { buckets: [], members: [suspect("b", "c")] } });
    harness.receive("a", { type: "sync", buckets: [], members });
    expect(harness.take("sync")).toEqual([]);
  });

  test("gossips members first seen in a sync only if they are not alive", () => {
    const fresh = new SwimHarness(["a", "b", "c"]);
    fresh.receive("a", { type: "sync", buckets: [], members: [alive("b", 10), suspect("c", "a")] });
    fresh.advance(1000);
    const gossiped = fresh.take("gossip").flatMap(({ message }) => message.rumours ?? []);
    expect(fresh.swim.view("b")).toMatchObject({ incarnation: 10 });
    expect(gossiped.some(({ peer }) => peer === "c")).toBe(true);
    expect(gossiped).not.toContainEqual(alive("b", 10));
  });
});

describe("verifying another member's suspicion", () => {
  test("about five members probe the suspect immediately, regardless of cluster size", () => {
    const tried = [20, 200].map((size) => {
      let count = 0;
      for (let seed = 1; seed <= 400; seed += 1) {
        const silent = `p${1 + (seed % (size - 2))}`;
        harness = new SwimHarness(
          Array.from({ length: size - 1 }, (_, i) => `p${i}`),
          seed,
        );
        harness.receive("p0", gossip, [suspect(silent, "p0")]);
        count += harness.take("ping").filter(({ to }) => to === silent).length;
      }
      return (count / 400) * size;
    });
    for (const verifiers of tried) expect(Math.abs(verifiers - 5)).toBeLessThan(2.5);
  });

  test("in a small cluster, every member probes the suspect and confirms if it is unresponsive", () => {
    harness.receive("a", gossip, [suspect("b", "a")]);
    expect(harness.take("ping").map(({ to }) => to)).toEqual(["b"]);
    harness.advanceWithAcks(1300, ["a", "c", "d", "e"]);
    const gossiped = harness.take("gossip").flatMap(({ message }) => message.rumours ?? []);
    expect(gossiped).toContainEqual(suspect("b", "me"));
  });
});
