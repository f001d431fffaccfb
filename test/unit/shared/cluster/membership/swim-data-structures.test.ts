import { describe, expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { BUCKETS, BucketHashes, bucketOf } from "#shared/cluster/membership/table-bucket-hashes.ts";
import { AntiEntropyTrigger } from "#shared/cluster/membership/anti-entropy-trigger.ts";
import { SampleSet } from "#shared/cluster/membership/random-sample-set.ts";
import { LocalHealth } from "#shared/cluster/membership/local-health-multiplier.ts";
import { outranks, type Status } from "#shared/cluster/membership/status-precedence.ts";
import type { GossipUpdate } from "#shared/cluster/membership/swim-messages.ts";
import { repeatsMax, GossipQueue } from "#shared/cluster/membership/gossip-queue.ts";
import { MemberTable } from "#shared/cluster/membership/member-table.ts";
import {
  expectedConfirmations,
  Suspicion,
  suspicionMs,
} from "#shared/cluster/membership/suspicion-timeout.ts";

describe("precedence (SWIM, section 4.2)", () => {
  const at = (incarnation: number, status: Status) => ({ incarnation, status });

  test.each([
    [at(1, "alive"), at(1, "alive"), false],
    [at(1, "suspect"), at(1, "alive"), true],
    [at(1, "alive"), at(1, "suspect"), false],
    [at(1, "suspect"), at(1, "suspect"), false],
    [at(1, "dead"), at(1, "suspect"), true],
    [at(1, "suspect"), at(1, "dead"), false],
    [at(1, "dead"), at(1, "alive"), true],
    [at(1, "alive"), at(1, "dead"), false],
    [at(1, "left"), at(1, "dead"), true],
    [at(1, "dead"), at(1, "left"), false],
    // A higher incarnation, which only the member itself issues, always overrides a lower one.
    [at(2, "alive"), at(1, "dead"), true],
    [at(2, "alive"), at(1, "left"), true],
    [at(2, "suspect"), at(1, "left"), true],
    [at(1, "left"), at(2, "alive"), false],
    [at(1, "dead"), at(2, "alive"), false],
  ])("%j replaces %j: %s", (update, held, expected) => {
    expect(outranks(update, held)).toBe(expected);
  });
});

describe("suspicion timeout (Lifeguard, section IV-B)", () => {
  test.each([
    // With fewer than four members, two independent confirmations are impossible.
    [{ members: 2, confirmations: 0, connectionLost: false }, 3302],
    [{ members: 3, confirmations: 0, connectionLost: false }, 3478],
    [{ members: 3, confirmations: 0, connectionLost: true }, 1739],
    [{ members: 10, confirmations: 0, connectionLost: false }, 24_000],
    [{ members: 10, confirmations: 1, connectionLost: false }, 11_382],
    [{ members: 10, confirmations: 2, connectionLost: false }, 4000],
    [{ members: 10, confirmations: 2, connectionLost: true }, 2000],
    [{ members: 10, confirmations: 0, connectionLost: true }, 12_000],
    [{ members: 100, confirmations: 2, connectionLost: false }, 5000],
    [{ members: 1000, confirmations: 2, connectionLost: false }, 6000],
    [{ members: 1000, confirmations: 0, connectionLost: false }, 36_000],
  ])("%j: %i ms", (given, expected) => {
    expect(suspicionMs(given)).toBe(expected);
  });

  test.each([
    [2, 0],
    [3, 0],
    [4, 2],
    [100, 2],
  ])("%i members: up to %i confirmations shorten it", (members, expected) => {
    expect(expectedConfirmations(members)).toBe(expected);
  });

  test("counts only distinct confirmations, up to the expected number", () => {
    const suspicion = new Suspicion("a", 1000);
    expect(suspicion.confirm("a", 10)).toBe(false);
    expect(suspicion.confirm("b", 10)).toBe(true);
    expect(suspicion.confirm("b", 10)).toBe(false);
    expect(suspicion.expired(1000 + 11_381, 10, false)).toBe(false);
    expect(suspicion.expired(1000 + 11_382, 10, false)).toBe(true);
    expect(suspicion.confirm("c", 10)).toBe(true);
    expect(suspicion.confirm("d", 10)).toBe(false);
    expect(suspicion.confirmations).toBe(2);
    expect(suspicion.expired(1000 + 4000, 10, false)).toBe(true);
    suspicion.postpone(500);
    expect(suspicion.expired(1000 + 4000, 10, false)).toBe(false);
  });
});

test("local health stays between 0 and 8", () => {
  const health = new LocalHealth();
  health.improve();
  expect([health.score, health.multiplier]).toEqual([0, 1]);
  health.degrade(3);
  health.degrade();
  expect([health.score, health.multiplier]).toEqual([4, 5]);
  health.degrade(100);
  expect(health.score).toBe(8);
  health.improve();
  expect(health.score).toBe(7);
});

describe("gossip queue", () => {
  const rumour = (peer: string, status: Status, incarnation = 1, by = "x"): GossipUpdate =>
    status === "suspect" ? { peer, status, incarnation, by } : { peer, status, incarnation };

  test.each([
    [2, 4],
    [9, 4],
    [10, 8],
    [99, 8],
    [1000, 16],
  ])("with %i members, each update is sent %i times", (members, times) => {
    expect(repeatsMax(members)).toBe(times);
    const rumours = new GossipQueue();
    rumours.add(rumour("a", "alive"));
    for (let i = 0; i < times; i += 1) expect(rumours.take(5, members)).toHaveLength(1);
    expect(rumours.take(5, members)).toEqual([]);
    expect(rumours.waiting).toBe(false);
  });

  test("sends the least-transmitted updates first", () => {
    const rumours = new GossipQueue();
    rumours.add(rumour("a", "alive"));
    rumours.take(1, 10);
    rumours.add(rumour("b", "dead"));
    expect(rumours.take(1, 10)).toEqual([rumour("b", "dead")]);
  });

  test("sends equally transmitted updates in insertion order", () => {
    const rumours = new GossipQueue();
    for (const peer of ["a", "b", "c"]) rumours.add(rumour(peer, "alive"));
    const taken = [1, 2, 3].map((count) => rumours.take(count, 10).map(({ peer }) => peer));
    expect(taken).toEqual([["a"], ["b", "c"], ["a", "b", "c"]]);
  });

  test("a newer update replaces an older one; suspicions from different members coexist", () => {
    const rumours = new GossipQueue();
    rumours.add(rumour("a", "alive", 1));
    rumours.add(rumour("a", "suspect", 1, "x"));
    rumours.add(rumour("a", "suspect", 1, "y"));
    expect(rumours.take(9, 10)).toEqual([rumour("a", "suspect", 1, "x"), rumour("a", "suspect", 1, "y")]);
    rumours.add(rumour("a", "suspect", 2, "z"));
    expect(rumours.take(9, 10)).toEqual([rumour("a", "suspect", 2, "z")]);
    rumours.add(rumour("a", "alive", 3));
    rumours.add(rumour("b", "alive", 1));
    expect(rumours.take(9, 10)).toEqual([rumour("a", "alive", 3), rumour("b", "alive", 1)]);
    rumours.forget("a");
    expect(rumours.take(9, 10)).toEqual([rumour("b", "alive", 1)]);
  });
});

describe("member table hashes", () => {
  test("are independent of update order and identify the differing buckets", () => {
    const one = new BucketHashes();
    const other = new BucketHashes();
    const keys = Array.from({ length: 500 }, (_, i) => `host-${i}`);
    for (const key of keys) one.set(key, "alive 1");
    for (const key of keys.toReversed()) {
      other.set(key, "dead 7");
      other.set(key, "alive 1");
    }
    other.set("gone", "alive 1");
    expect(other.differing(one.buckets)).toEqual([bucketOf("gone")]);
    expect(other.whole).not.toBe(one.whole);
    other.set("gone", null);
    expect([other.whole, other.buckets]).toEqual([one.whole, one.buckets]);
    expect(other.differing(one.buckets)).toEqual([]);
    other.set("host-3", "alive 2");
    expect(one.differing(other.buckets)).toEqual([bucketOf("host-3")]);
  });

  test("spread hosts evenly across buckets", () => {
    const sizes = Array.from({ length: BUCKETS }, () => 0);
    for (let i = 0; i < 6400; i += 1) {
      const bucket = bucketOf(`12D3KooW${i}`);
      sizes[bucket] = (sizes[bucket] ?? 0) + 1;
    }
    expect(Math.min(...sizes)).toBeGreaterThan(60);
    expect(Math.max(...sizes)).toBeLessThan(150);
  });
});

describe("triggering a table sync", () => {
  test("syncs after a 2 s mismatch, at most every 5 s", () => {
    const disagreement = new AntiEntropyTrigger();
    expect(disagreement.onComparison(false, 1000)).toBe(false);
    expect(disagreement.onComparison(false, 2900)).toBe(false);
    expect(disagreement.onComparison(true, 2950)).toBe(false);
    expect(disagreement.onComparison(false, 3000)).toBe(false);
    expect(disagreement.onComparison(false, 5000)).toBe(true);
    expect(disagreement.onComparison(false, 9900)).toBe(false);
    expect(disagreement.onComparison(false, 10_000)).toBe(true);
  });

  test("syncs immediately with a returning member, at most every second", () => {
    const disagreement = new AntiEntropyTrigger();
    expect([0, 900, 1000, 1500].map((nowMs) => disagreement.onPeerReturned(nowMs))).toEqual([
      true,
      false,
      true,
      false,
    ]);
  });
});

describe("probe schedule (SWIM, section 4.3)", () => {
  const ids = Array.from({ length: 9 }, (_, i) => `host-${i}`);
  const tables = (): MemberTable[] =>
    ids.map((id, i) => {
      const table = new MemberTable(id, () => 0);
      // Each table receives the members in a different order.
      table.replace([...ids.slice(i), ...ids.slice(0, i)]);
      return table;
    });

  test("each member is probed exactly once per period, never by itself", () => {
    const all = tables();
    for (let turn = 1_800_000_000; turn < 1_800_000_020; turn += 1) {
      const targets = all.map((table) => table.neighbourhood.targetIn(turn));
      expect(new Set(targets)).toEqual(new Set(ids));
      for (const [i, target] of targets.entries()) expect(target).not.toBe(ids[i]);
    }
  });

  test("an agent cycles through all members that are not dead", () => {
    const [table] = tables() as [MemberTable];
    const round = (from: number, length: number): string[] =>
      Array.from({ length }, (_, i) => table.neighbourhood.targetIn(from + i) ?? "nobody");
    expect(round(100, 8).toSorted()).toEqual(ids.slice(1));
    table.put({ peer: "host-3", status: "suspect", incarnation: 1, by: "host-4" }, 0);
    expect(round(200, 8)).toContain("host-3");
    table.put({ peer: "host-3", status: "dead", incarnation: 1 }, 0);
    expect(round(300, 7).toSorted()).toEqual(ids.slice(1).filter((id) => id !== "host-3"));
    table.put({ peer: "host-3", status: "alive", incarnation: 2 }, 0);
    expect(round(400, 8).toSorted()).toEqual(ids.slice(1));
  });

  test("a lone member has no probe target", () => {
    const table = new MemberTable("a", () => 0);
    table.replace(["a"]);
    expect(table.neighbourhood.targetIn(7)).toBeNull();
  });
});

describe("random member sampling", () => {
  test("is uniform, has no duplicates and skips the excluded member", () => {
    const prng = new Prng(3);
    const set = new SampleSet(() => prng.next());
    for (const peer of ["a", "b", "c", "d", "gone"]) set.mark(peer, true);
    set.mark("gone", false);
    set.mark("a", true);
    const counts = new Map<string, number>();
    for (let i = 0; i < 3000; i += 1) {
      const drawn = set.sample(2, "d");
      expect(new Set(drawn).size).toBe(2);
      for (const peer of drawn) counts.set(peer, (counts.get(peer) ?? 0) + 1);
    }
    expect([...counts.keys()].toSorted()).toEqual(["a", "b", "c"]);
    for (const count of counts.values()) expect(Math.abs(count - 2000)).toBeLessThan(150);
    expect([set.size, set.sample(9, null).length, set.sample(9, "a").length]).toEqual([4, 4, 3]);
  });
});
