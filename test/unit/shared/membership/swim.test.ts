import { beforeEach, describe, expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { BUCKETS, BucketHashes, bucketOf } from "#shared/membership/bucket-hashes.ts";
import type { Rumour, SwimBody, SwimMessage } from "#shared/membership/messages.ts";
import { Swim, TICK_MS, type SwimEffect, type SwimEvent } from "#shared/membership/swim.ts";

/** Runs SWIM for one agent named `me` and records its messages. The test plays all peers. */
class Bench {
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
    const { restMs } = this.swim;
    const early = event.type === "tick" && event.lateMs === 0 && restMs > TICK_MS;
    const effects: readonly SwimEffect[] = this.swim.step(event);
    // The real driver sleeps through ticks within `restMs`, so those ticks must have no effects.
    if (early && effects.length > 0) throw new Error(`a tick brought something ${restMs} ms early`);
    for (const effect of effects) {
      if (effect.type === "send") this.sent.push(effect);
      else this.changed.push(effect.peer);
    }
  }

  /** Advances the simulated clock one tick at a time. */
  pass(ms: number): void {
    for (const end = this.nowMs + ms; this.nowMs < end;) {
      this.nowMs += TICK_MS;
      this.step({ type: "tick", nowMs: this.nowMs, wallMs: this.nowMs, lateMs: 0 });
    }
  }

  hear(from: string, body: SwimBody, rumours: Rumour[] = [], incarnation = 10): void {
    const message: SwimMessage = { ...body, incarnation, rumours };
    this.step({ type: "received", from, message, nowMs: this.nowMs });
  }

  take(type: SwimMessage["type"]): { readonly to: string; readonly message: SwimMessage }[] {
    const taken = this.sent.filter(({ message }) => message.type === type);
    this.sent = this.sent.filter(({ message }) => message.type !== type);
    return taken;
  }

  /** Advances the clock by `ms`, acknowledging every probe sent to the given peers. */
  passWithAnswers(ms: number, answering: readonly string[]): void {
    for (let passed = 0; passed < ms; passed += TICK_MS) {
      this.pass(TICK_MS);
      for (const { to, message } of this.take("ping")) {
        if (message.type === "ping" && answering.includes(to))
          this.hear(to, { type: "ack", seq: message.seq });
      }
    }
  }

  status(peer: string): string | undefined {
    return this.swim.view(peer)?.status;
  }
}

const gossip = { type: "gossip" } as const;
const suspect = (peer: string, by: string, incarnation = 10): Rumour => ({
  peer,
  status: "suspect",
  incarnation,
  by,
});
const alive = (peer: string, incarnation: number): Rumour => ({
  peer,
  status: "alive",
  incarnation,
});

let bench: Bench;
beforeEach(() => {
  bench = new Bench(["a", "b", "c", "d", "e"]);
});

describe("probes (SWIM, sections 4.1 and 4.3)", () => {
  test("probes one member per second, each once per round", () => {
    const rounds: string[] = [];
    for (let tick = 0; tick < 100; tick += 1) {
      bench.pass(TICK_MS);
      for (const { to, message } of bench.take("ping")) {
        rounds.push(to);
        if (message.type === "ping") bench.hear(to, { type: "ack", seq: message.seq });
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
  function passHearing(chatty: Bench, ms: number): number[] {
    const asked: number[] = [];
    for (const end = chatty.nowMs + ms; chatty.nowMs < end;) {
      chatty.heardMs.set("a", chatty.nowMs + TICK_MS - 400);
      chatty.pass(TICK_MS);
      for (const { to, message } of chatty.take("ping")) {
        if (to === "a") asked.push(chatty.nowMs);
        if (message.type === "ping") chatty.hear(to, { type: "ack", seq: message.seq });
      }
    }
    return asked;
  }

  test("a member that sends probes itself is still probed", () => {
    const chatty = new Bench(["a", "b"]);
    const probes = Array.from({ length: 12 }, (_, seq) => {
      chatty.hear("a", { type: "ping", seq, table: 0 });
      return passHearing(chatty, 5000);
    });
    expect(probes.flat().length).toBeGreaterThanOrEqual(5);
  });

  test("a member with recent non-SWIM traffic counts as seen and is probed only every ten seconds", () => {
    const chatty = new Bench(["a", "b"]);
    const asked = passHearing(chatty, 60_000);
    expect(asked.length).toBeGreaterThanOrEqual(5);
    expect(asked.length).toBeLessThanOrEqual(6);
    expect(chatty.nowMs - (chatty.swim.view("a")?.heardMs ?? 0)).toBeLessThanOrEqual(2000);
    // Peer `a` stops sending immediately after a probe.
    while (passHearing(chatty, 1000).length === 0);
    chatty.pass(3000);
    expect(chatty.take("ping").some(({ to }) => to === "a")).toBe(true);
  });

  test.each([
    ["is suspected", 2, (chatty: Bench): void => chatty.hear("b", gossip, [suspect("a", "b")])],
    [
      "is judged by an agent that stood still",
      1, // Only one probe is expected, since its ack restores local health.
      (chatty: Bench): void =>
        chatty.step({ type: "tick", nowMs: chatty.nowMs, wallMs: chatty.nowMs, lateMs: 1000 }),
    ],
  ])("a member that %s is probed despite recent traffic", (_why, times, then) => {
    const chatty = new Bench(["a", "b"]);
    passHearing(chatty, 13_000);
    expect(passHearing(chatty, 3000)).toEqual([]);
    then(chatty);
    expect(passHearing(chatty, 3000).length).toBeGreaterThanOrEqual(times);
  });

  test("repeats a ping after 250 ms, and once more with the indirect probes", () => {
    bench.pass(TICK_MS);
    const [first] = bench.take("ping");
    bench.pass(200);
    expect(bench.take("ping")).toEqual([]);
    bench.pass(TICK_MS);
    expect(bench.take("ping")).toEqual([first]);
    bench.pass(600);
    expect(bench.take("ping")).toEqual([first]);
  });

  test("probes through three helpers after 500 ms and suspects the target after 1 s", () => {
    bench.pass(TICK_MS);
    const [ping] = bench.take("ping");
    const target = ping?.to ?? "";
    bench.pass(400);
    expect(bench.take("ping_req")).toEqual([]);
    bench.pass(100);
    const asked = bench.take("ping_req");
    expect(asked).toHaveLength(3);
    expect(new Set(asked.map(({ to }) => to)).size).toBe(3);
    expect(asked.map(({ to }) => to)).not.toContain(target);
    expect(bench.status(target)).toBe("alive");
    bench.pass(500);
    expect(bench.status(target)).toBe("suspect");
    expect(bench.changed).toContain(target);
  });

  test("accepts an ack relayed by a helper but ignores an unsolicited one", () => {
    bench.pass(TICK_MS);
    const [ping] = bench.take("ping");
    const target = ping?.to ?? "";
    bench.pass(500);
    const [asked] = bench.take("ping_req");
    if (asked?.message.type !== "ping_req") throw new Error("nobody was asked");
    bench.hear(asked.to, { type: "ack", seq: asked.message.seq });
    bench.pass(500);
    expect(bench.status(target)).toBe("alive");
    expect(bench.swim.view(target)?.heardMs).toBe(600);

    bench = new Bench(["a", "b"]);
    bench.pass(TICK_MS);
    const [second] = bench.take("ping");
    if (second?.message.type !== "ping") throw new Error("nobody was probed");
    bench.hear(second.to === "a" ? "b" : "a", { type: "ack", seq: second.message.seq });
    bench.pass(1000);
    expect(bench.status(second.to)).toBe("suspect");
  });

  test("a probe sent before the member's first message causes no suspicion", () => {
    bench.pass(TICK_MS);
    const target = bench.take("ping")[0]?.to ?? "";
    bench.pass(900);
    bench.hear(target, gossip);
    bench.pass(TICK_MS);
    expect(bench.status(target)).toBe("alive");
  });

  test("as a helper, relays the ping and the ack, or sends a nack on timeout", () => {
    bench.hear("a", { type: "ping_req", seq: 77, target: "b" });
    const [ping] = bench.take("ping");
    expect(ping?.to).toBe("b");
    if (ping?.message.type !== "ping") throw new Error("no ping");
    bench.hear("b", { type: "ack", seq: ping.message.seq });
    expect(bench.take("ack")).toMatchObject([{ to: "a", message: { type: "ack", seq: 77 } }]);

    bench.hear("a", { type: "ping_req", seq: 78, target: "c" });
    bench.pass(200);
    expect(bench.take("ping").filter(({ to }) => to === "c")).toHaveLength(2);
    expect(bench.take("nack")).toEqual([]);
    bench.pass(200);
    expect(bench.take("nack")).toMatchObject([{ to: "a", message: { type: "nack", seq: 78 } }]);
    bench.pass(2000);
    expect(bench.take("nack")).toEqual([]);
  });

  test("ignores messages from and about non-members", () => {
    bench.hear("a", { type: "ping_req", seq: 77, target: "stranger" });
    bench.hear("stranger", { type: "ping", seq: 5, table: 0 });
    bench.hear("a", gossip, [alive("stranger", 5)]);
    expect(bench.sent).toEqual([]);
    expect(bench.swim.view("stranger")).toBeNull();
  });
});

describe("suspicion and refutation (SWIM, section 4.2)", () => {
  test("only a higher incarnation clears a suspicion", () => {
    bench.hear("a", gossip, [suspect("b", "a")]);
    bench.hear("b", gossip, [], 10);
    expect(bench.status("b")).toBe("suspect");
    bench.hear("c", gossip, [alive("b", 11)]);
    expect(bench.status("b")).toBe("alive");
  });

  test("independent confirmations shorten the suspicion timeout; duplicates do not", () => {
    // The suspect acks at its old incarnation, so the suspicion is neither confirmed locally nor refuted.
    const waits = [[], ["c"], ["c", "d"]].map((further) => {
      bench = new Bench(["a", "b", "c", "d", "e"]);
      bench.hear("b", gossip);
      bench.hear("a", gossip, [suspect("b", "a")]);
      for (const by of further)
        bench.hear("e", gossip, [suspect("b", by), suspect("b", by), suspect("b", "a")]);
      while (bench.status("b") !== "dead") bench.passWithAnswers(TICK_MS, ["a", "b", "c", "d", "e"]);
      return bench.nowMs;
    });
    expect(waits).toEqual([22_700, 10_800, 3800]);
  });

  test("refutes claims about itself with a higher incarnation", () => {
    bench.hear("a", gossip, [suspect("me", "a", 100)]);
    expect(bench.swim.incarnation).toBe(101);
    bench.hear("a", gossip, [suspect("me", "c", 100)]);
    expect(bench.swim.incarnation).toBe(101);
    bench.hear("a", gossip, [{ peer: "me", status: "dead", incarnation: 500 }]);
    expect(bench.swim.incarnation).toBe(501);
    bench.pass(200);
    const told = bench.take("gossip").flatMap(({ message }) => message.rumours ?? []);
    expect(told).toContainEqual({ peer: "me", status: "alive", incarnation: 501 });
  });

  test("a member that left does not refute and keeps the status left", () => {
    bench.step({ type: "leave" });
    bench.hear("a", gossip, [suspect("me", "a", 100)]);
    expect(bench.swim.view("me")).toMatchObject({ status: "left", incarnation: 100 });
    bench.hear("a", gossip, [{ peer: "b", status: "left", incarnation: 10 }]);
    bench.hear("b", gossip);
    bench.hear("a", gossip, [suspect("b", "a"), { peer: "b", status: "dead", incarnation: 10 }]);
    expect(bench.status("b")).toBe("left");
  });

  test("canceling a leave gossips alive at a higher incarnation", () => {
    bench.step({ type: "leave" });
    bench.pass(200);
    bench.sent = [];
    bench.step({ type: "stay" });
    expect(bench.swim.view("me")).toMatchObject({ status: "alive", incarnation: 101 });
    bench.pass(200);
    const told = bench.take("gossip").flatMap(({ message }) => message.rumours ?? []);
    expect(told).toContainEqual({ peer: "me", status: "alive", incarnation: 101 });
    bench.hear("a", gossip, [suspect("me", "a", 101)]);
    expect(bench.swim.incarnation).toBe(102);
  });

  test("rejoining after a leave uses a higher incarnation", () => {
    bench.step({ type: "leave" });
    bench.step({ type: "members", peers: [] });
    bench.step({ type: "members", peers: ["me", "a"] });
    expect(bench.swim.view("me")).toMatchObject({ status: "alive", incarnation: 101 });
    bench.hear("a", gossip, [{ peer: "me", status: "left", incarnation: 100 }]);
    expect(bench.swim.incarnation).toBe(101);
  });

  test("buddy system: messages to a suspect carry the suspicion (Lifeguard, section IV-C)", () => {
    bench.hear("a", gossip, [suspect("b", "a")]);
    bench.pass(3000); // Wait until the suspicion has left the gossip queue.
    bench.sent = [];
    bench.hear("b", { type: "ping", seq: 9, table: 0 });
    const [ack] = bench.take("ack");
    expect(ack?.message.rumours).toContainEqual(suspect("b", "a"));
  });

  test("a higher incarnation in any message ends suspicion and death", () => {
    bench.hear("a", gossip, [{ peer: "b", status: "dead", incarnation: 10 }]);
    expect(bench.status("b")).toBe("dead");
    bench.hear("b", { type: "ping", seq: 9, table: 0 }, [], 2000);
    expect(bench.swim.view("b")).toMatchObject({ status: "alive", incarnation: 2000 });
  });
});

describe("connections", () => {
  const silent = (): void => {
    for (const { to, message } of bench.take("ping_req")) {
      if (message.type === "ping_req") bench.hear(to, { type: "nack", seq: message.seq });
    }
  };

  test("a disconnect triggers a probe; if all helpers fail, the member is suspect before it is dead", () => {
    bench.step({ type: "disconnected", peer: "b", nowMs: 0 });
    expect(bench.take("ping").map(({ to }) => to)).toEqual(["b"]);
    silent();
    expect(bench.status("b")).toBe("suspect");
    const accusers = [suspect("b", "c", 0), suspect("b", "d", 0)];
    bench.hear("c", gossip, accusers);
    bench.passWithAnswers(1800, ["a", "c", "d", "e"]);
    expect(bench.status("b")).toBe("suspect");
    bench.passWithAnswers(200, ["a", "c", "d", "e"]);
    expect(bench.status("b")).toBe("dead");
  });

  test("a disconnected member stays alive if a helper reaches it", () => {
    bench.step({ type: "disconnected", peer: "b", nowMs: 0 });
    const [first] = bench.take("ping_req");
    if (first?.message.type !== "ping_req") throw new Error("nobody was asked");
    bench.hear(first.to, { type: "ack", seq: first.message.seq });
    bench.passWithAnswers(1000, ["a", "c", "d", "e"]);
    expect(bench.status("b")).toBe("alive");
  });

  test("skips disconnected helpers and nacks a disconnected target immediately", () => {
    for (const peer of ["b", "c", "d"]) bench.step({ type: "disconnected", peer, nowMs: 0 });
    bench.take("ping_req");
    bench.step({ type: "disconnected", peer: "e", nowMs: 0 });
    expect(bench.take("ping_req").map(({ to }) => to)).toEqual(["a"]);
    bench.hear("a", { type: "ping_req", seq: 4, target: "b" });
    expect(bench.take("nack")).toMatchObject([{ to: "a", message: { seq: 4 } }]);
  });

  test("a disconnect during a probe starts indirect probes immediately", () => {
    bench.pass(TICK_MS);
    const target = bench.take("ping")[0]?.to ?? "";
    bench.step({ type: "disconnected", peer: target, nowMs: bench.nowMs });
    expect(bench.take("ping_req")).toHaveLength(3);
    expect(bench.take("ping")).toEqual([]);
    bench.pass(500);
    expect(bench.take("ping_req")).toEqual([]);
  });

  test("a disconnect during a relayed probe sends exactly one immediate nack", () => {
    bench.hear("a", { type: "ping_req", seq: 77, target: "b" });
    bench.step({ type: "disconnected", peer: "b", nowMs: bench.nowMs });
    expect(bench.take("nack")).toMatchObject([{ to: "a", message: { seq: 77 } }]);
    bench.passWithAnswers(1000, ["a", "c", "d", "e"]);
    expect(bench.take("nack")).toEqual([]);
  });

  test("a dead member's reconnect triggers a table comparison, at most once a second", () => {
    for (const peer of ["b", "c"]) {
      bench.hear("a", gossip, [{ peer, status: "dead", incarnation: 10 }]);
    }
    bench.sent = [];
    bench.pass(TICK_MS);
    bench.step({ type: "connected", peer: "b", nowMs: bench.nowMs });
    bench.step({ type: "connected", peer: "c", nowMs: bench.nowMs });
    expect(bench.take("compare").map(({ to }) => to)).toEqual(["b"]);
    expect(bench.take("ping").map(({ to }) => to)).toEqual(expect.arrayContaining(["b", "c"]));
    bench.pass(1000);
    bench.step({ type: "connected", peer: "c", nowMs: bench.nowMs });
    expect(bench.take("compare").map(({ to }) => to)).toEqual(["c"]);
  });
});

describe("local state and health", () => {
  test("a local stall postpones suspicion timeouts and worsens local health", () => {
    bench.passWithAnswers(3000, ["a", "b", "c", "d", "e"]);
    bench.hear("a", gossip, [suspect("b", "a"), suspect("b", "c"), suspect("b", "d")]);
    bench.passWithAnswers(3000, ["a", "b", "c", "d", "e"]);
    const before = bench.swim.health;
    bench.nowMs += 60_000;
    bench.step({ type: "tick", nowMs: bench.nowMs, wallMs: bench.nowMs, lateMs: 60_000 - TICK_MS });
    expect(bench.swim.health).toBe(before + 1);
    expect(["a", "b", "c", "d", "e"].map((peer) => bench.status(peer))).not.toContain("dead");
    bench.hear("b", gossip, [], 11);
    expect(bench.status("b")).toBe("alive");
  });

  test("unresponsive helpers worsen local health and slow probing; acks restore it", () => {
    bench.pass(1100);
    expect(bench.swim.health).toBe(3);
    const asked = new Set(bench.take("ping").map(({ to }) => to));
    bench.pass(3900);
    for (const { to } of bench.take("ping")) expect(asked).toContain(to);
    bench.pass(TICK_MS);
    expect(bench.take("ping")).toHaveLength(1);
    bench.passWithAnswers(60_000, ["a", "b", "c", "d", "e"]);
    expect(bench.swim.health).toBe(0);
  });

  test("drops a removed member and adds a new one as not yet seen", () => {
    bench.hear("a", gossip, [suspect("b", "a")]);
    bench.step({ type: "members", peers: ["me", "a", "z"] });
    expect(bench.swim.view("b")).toBeNull();
    expect(bench.swim.view("z")).toMatchObject({ status: "alive", incarnation: 0, heardMs: null });
    bench.sent = [];
    bench.pass(500);
    const about = bench.sent.flatMap(({ message }) => (message.rumours ?? []).map(({ peer }) => peer));
    expect(about).not.toContain("b");
  });

  test.each([1, 2, 3, 4, 5, 6, 7, 8])(
    "a late timer extends pending probes by the delay (%i00 ms)",
    (late) => {
      bench.pass(TICK_MS);
      const target = bench.take("ping")[0]?.to ?? "";
      bench.nowMs += late * 100;
      bench.step({ type: "tick", nowMs: bench.nowMs, wallMs: bench.nowMs, lateMs: (late - 1) * 100 });
      bench.pass(800);
      expect(bench.status(target)).toBe("alive");
      bench.pass(2 * TICK_MS);
      expect(bench.status(target)).toBe("suspect");
    },
  );
});

describe("comparing tables", () => {
  const ALL = Array.from({ length: BUCKETS }, (_, i) => i);
  const ping = (table: number) => ({ type: "ping", seq: 9, table }) as const;
  const ownTable = (): number => {
    bench.hear("a", { type: "ping_req", seq: 1, target: "e" });
    const [sent] = bench.take("ping");
    return sent?.message.type === "ping" ? sent.message.table : -1;
  };

  test("sends no sync traffic while the table hashes match", () => {
    for (const peer of ["a", "b", "c", "d", "e"]) bench.hear(peer, gossip);
    bench.passWithAnswers(5000, ["a", "b", "c", "d", "e"]);
    const table = ownTable();
    bench.passWithAnswers(1000, ["a", "b", "c", "d", "e"]);
    bench.sent = [];
    for (let i = 0; i < 60; i += 1) {
      bench.hear("a", ping(table));
      bench.passWithAnswers(1000, ["a", "b", "c", "d", "e"]);
    }
    expect(new Set(bench.sent.map(({ message }) => message.type))).toEqual(new Set(["ack"]));
    expect(bench.sent.every(({ message }) => message.rumours === undefined)).toBe(true);
  });

  test("a mismatch lasting two seconds triggers a comparison with the latest sender", () => {
    bench.hear("a", ping(1));
    bench.passWithAnswers(1000, ["a", "b", "c", "d", "e"]);
    bench.hear("b", ping(1));
    expect(bench.take("compare")).toEqual([]);
    bench.passWithAnswers(1000, ["a", "b", "c", "d", "e"]);
    bench.hear("c", ping(1));
    expect(bench.take("compare").map(({ to }) => to)).toEqual(["c"]);
  });

  test("responds to compare with only the members of differing buckets", () => {
    for (const peer of ["a", "b", "c"]) bench.hear(peer, gossip);
    bench.sent = [];
    // The peer's table holds only `a`, with the same status as the local table.
    const theirs = new BucketHashes();
    theirs.set("a", "alive 10");
    bench.hear("d", { type: "compare", table: theirs.buckets });
    const [sync, ...more] = bench.take("sync");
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
    bench.hear("d", { type: "compare", table: theirs.buckets });
    expect(bench.take("sync")).toEqual([]);
  });

  test("merges a sync and replies once with the entries that still differ", () => {
    bench.hear("c", gossip);
    bench.hear("a", gossip, [suspect("b", "c")]);
    bench.take("gossip");
    const members = [alive("a", 10), alive("c", 50), alive("me", 100), alive("b", 10)];
    bench.hear("a", { type: "sync", buckets: ALL, members });
    expect(bench.swim.view("c")).toMatchObject({ incarnation: 50 });
    const [reply, ...more] = bench.take("sync");
    expect(more).toEqual([]);
    expect(reply).toMatchObject({ to: "a", message: { buckets: [], members: [suspect("b", "c")] } });
    bench.hear("a", { type: "sync", buckets: [], members });
    expect(bench.take("sync")).toEqual([]);
  });

  test("gossips members first seen in a sync only if they are not alive", () => {
    const fresh = new Bench(["a", "b", "c"]);
    fresh.hear("a", { type: "sync", buckets: [], members: [alive("b", 10), suspect("c", "a")] });
    fresh.pass(1000);
    const told = fresh.take("gossip").flatMap(({ message }) => message.rumours ?? []);
    expect(fresh.swim.view("b")).toMatchObject({ incarnation: 10 });
    expect(told.some(({ peer }) => peer === "c")).toBe(true);
    expect(told).not.toContainEqual(alive("b", 10));
  });
});

describe("verifying another member's suspicion", () => {
  test("about five members probe the suspect immediately, regardless of cluster size", () => {
    const tried = [20, 200].map((size) => {
      let count = 0;
      for (let seed = 1; seed <= 400; seed += 1) {
        const silent = `p${1 + (seed % (size - 2))}`;
        bench = new Bench(
          Array.from({ length: size - 1 }, (_, i) => `p${i}`),
          seed,
        );
        bench.hear("p0", gossip, [suspect(silent, "p0")]);
        count += bench.take("ping").filter(({ to }) => to === silent).length;
      }
      return (count / 400) * size;
    });
    for (const verifiers of tried) expect(Math.abs(verifiers - 5)).toBeLessThan(2.5);
  });

  test("in a small cluster, every member probes the suspect and confirms if it is unresponsive", () => {
    bench.hear("a", gossip, [suspect("b", "a")]);
    expect(bench.take("ping").map(({ to }) => to)).toEqual(["b"]);
    bench.passWithAnswers(1300, ["a", "c", "d", "e"]);
    const told = bench.take("gossip").flatMap(({ message }) => message.rumours ?? []);
    expect(told).toContainEqual(suspect("b", "me"));
  });
});
