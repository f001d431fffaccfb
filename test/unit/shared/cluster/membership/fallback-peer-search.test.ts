import { describe, expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { FallbackPeerSearch } from "#shared/cluster/membership/fallback-peer-search.ts";

const MEMBERS = Array.from({ length: 100 }, (_, i) => `peer-${i}`);
const DESIRED: ReadonlySet<string> = new Set(MEMBERS.slice(0, 10));
const NO_PEERS: ReadonlySet<string> = new Set();

function searchOf(): (atS: number, connected?: ReadonlySet<string>) => number {
  const prng = new Prng(1);
  const search = new FallbackPeerSearch(() => prng.next());
  return (atS, connected = NO_PEERS) =>
    search.links(DESIRED, { members: MEMBERS, connected, nowMs: atS * 1000 }).size;
}

describe("a host with no connections", () => {
  test("dials progressively more members, eventually all", () => {
    const linksAt = searchOf();
    expect([0, 29].map((s) => linksAt(s))).toEqual([10, 10]);
    const counts = [30, 39, 40, 50, 60, 70, 80].map((s) => linksAt(s));
    expect(counts.toSorted((a, b) => a - b)).toEqual(counts);
    expect(counts[0]).toBeGreaterThan(10);
    expect(counts[1]).toBe(counts[0]);
    expect(counts[2]).toBeLessThan(30);
    expect(counts.at(-1)).toBe(MEMBERS.length);
  });

  test("slows the search after any connection, and ends it once a desired peer connects", () => {
    const linksAt = searchOf();
    linksAt(0);
    linksAt(30);
    const found = linksAt(40, new Set(["peer-99"]));
    expect(linksAt(90, new Set(["peer-99"]))).toBe(found);
    expect(linksAt(100, new Set(["peer-99"]))).toBeGreaterThan(found);
    expect(linksAt(101, new Set(["peer-3"]))).toBe(DESIRED.size);
    expect(linksAt(130)).toBe(DESIRED.size);
  });
});
