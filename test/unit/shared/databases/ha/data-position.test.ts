import { expect, test } from "vitest";

import { hasDiverged } from "#shared/databases/engines/redis/data-position.ts";
import { electPrimary } from "#shared/databases/ha/election.ts";
import { RETURN_MS } from "#shared/databases/ha/timing.ts";
import type { ReportOf } from "#shared/model/engine-status.ts";

// Redis `a` was the primary of `b` and `c` in term 5.

type Reports = Record<string, Partial<ReportOf<"redis">>>;

const running = (term: number, offset: number, isExact = true) => ({
  position: `h${term}:${offset}`,
  history: [`h${term}`],
  epoch: { term, isExact },
});
const restarted = (offset: number, more: Partial<ReportOf<"redis">> = {}) => ({
  ...running(5, offset),
  restored: true as const,
  atMost: `h5:${offset + 1100}`,
  ...more,
});
const SOURCE = restarted(100, { epoch: { term: 5, isExact: true, isSource: true } });

function elected(
  reports: Reports,
  quorum: number | null,
  { synced = ["b", "c"], obsolete = "", vacantMs = 1e9 } = {},
): string | null {
  const set = { replicaset: "s", version: 1 };
  const step = electPrimary({
    ...set,
    configuredPrimary: "a",
    replicas: ["a", "b", "c"].map((node) => ({
      node,
      engine: "redis",
      zone: 1,
      peer: node,
      inService: true,
      priority: 100,
    })),
    master: {
      ...set,
      term: 6,
      node: null,
      host: "a",
      former: "a",
      next: null,
      released: true,
      position: null,
      begun: true,
      synced,
      writer: { node: "a", term: 5 },
    },
    vacantMs,
    idleMs: 0,
    recordAgeMs: 0,
    isLeaseExpired: true,
    isUp: () => true,
    isDown: () => false,
    isPending: () => false,
    predatesRestore: (node) => node === obsolete,
    quorum,
    failover: true,
    reportOf: (node) => (reports[node] ?? null) as ReportOf<"redis"> | null,
  });
  return step?.type === "master.grant" ? step.node : null;
}

test.each<[string, Reports, withQuorum: string | null, without: string]>([
  ["offsets in one term", { b: running(5, 10), c: running(5, 20) }, "c", "c"],
  ["a higher offset in an older term", { b: running(4, 900), c: running(5, 20) }, "c", "c"],
  ["a term that is a lower bound", { b: running(4, 900, false), c: running(5, 20) }, null, "c"],
  ["offsets that are lower bounds", { b: restarted(10), c: restarted(20) }, null, "c"],
  [
    "exact offsets after a restart",
    { b: restarted(10, { isAll: true }), c: restarted(20, { isAll: true }) },
    "c",
    "c",
  ],
  ["a primary that stored every write", { a: SOURCE, b: restarted(200) }, "a", "b"],
  [
    "a primary with an outdated disk",
    { a: SOURCE, b: restarted(9000, { stored: { after: 200, bytes: 8000 } }) },
    null,
    "b",
  ],
  [
    "a replica that loaded its dump",
    { b: { ...running(5, 30), restored: true }, c: running(5, 20) },
    null,
    "b",
  ],
  [
    "a primary that had just rewritten its file",
    {
      a: { ...running(5, 100), restored: true, epoch: { term: 5, isExact: true, isSource: true } },
      b: restarted(9000, { stored: { after: 200, bytes: 8000 } }),
    },
    "a",
    "b",
  ],
  ["a single report", { c: running(5, 20) }, null, "c"],
])("an election with %s", (_what, reports, withQuorum, without) => {
  expect([elected(reports, 2), elected(reports, null)]).toEqual([withQuorum, without]);
});

test("a write quorum does not wait for replicas that have yet to get their data", () => {
  const empty = { position: "new:0" };
  expect(elected({ b: running(5, 10) }, 2, { obsolete: "c" })).toBe("b");
  expect(elected({ a: restarted(10), c: empty }, 2, { synced: [] })).toBe("a");
  // In these cases, the empty replica may have lost an acknowledged write with its disk.
  expect(elected({ a: restarted(10), c: empty }, 2)).toBeNull();
  expect(elected({ b: running(5, 10), c: empty }, 2, { synced: [] })).toBeNull();
});

test("a replica that was not in sync is elected only if all that were have returned empty", () => {
  const empty = { position: "new:0" };
  const beside = (reports: Reports) => elected({ c: running(5, 10), ...reports }, null, { synced: ["b"] });
  expect(beside({ a: empty, b: empty })).toBe("c");
  expect(beside({ a: empty })).toBeNull();
  expect(beside({ a: empty, b: { ...empty, history: [] } })).toBeNull();
  expect(beside({ a: empty, b: { ...running(5, 20), diverged: true } })).toBeNull();
});

const LOADING = { position: ":0", history: [] };
const upFor = (uptimeS: number) => ({ ...running(5, 10), uptimeS });

test.each<[string, Reports, string | null]>([
  ["has kept running", { a: LOADING, b: upFor(600), c: LOADING }, "b"],
  ["has replicated from the loading primary since its start", { a: LOADING, b: upFor(30) }, "b"],
  ["has restarted with a replica that is still loading", { b: upFor(30), c: LOADING }, null],
  ["has lost its position", { a: LOADING, b: { ...running(0, 0, false), uptimeS: 600 } }, null],
])("an election during a load, with a candidate that %s", (_what, reports, expected) => {
  expect(elected(reports, null, { vacantMs: RETURN_MS })).toBe(expected);
});

test.each([
  ["is behind", "old:50", false],
  ["is level", "old:100", false],
  ["got two more pings", "old:128", false],
  ["got another write", "old:131", true],
  ["got many writes", "old:14100", true],
  ["already follows it", "new:900", false],
])("divergence from a new primary of a replica that %s", (_what, position, expected) => {
  expect(hasDiverged({ position } as ReportOf<"redis">, { forkedAt: "old:100" } as ReportOf<"redis">)).toBe(
    expected,
  );
});
