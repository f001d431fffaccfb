import { describe, expect, test } from "vitest";

import type { EngineReport, ReportOf } from "#shared/model/engine-status.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { predatesRestore } from "#shared/databases/ha/data-position.ts";
import { nextStep, releaseMsOf } from "#shared/databases/ha/primary-decisions.ts";
import type { PrimaryStep, SetReplica, SetView } from "#shared/databases/ha/replica-set-view.ts";
import { RETURN_MS, REPORT_MS, BACKOFF_MS, STALL_MS, STABLE_MS } from "#shared/databases/ha/timing.ts";
import { redisReport } from "#test/support/fakes/redis-report.ts";

/** Number of changes each database reports; null means no report. An unlisted database's host is down. */
type ChangeCounts = Readonly<Record<string, number | null>>;

interface Case extends Partial<Omit<SetView, "master" | "replicas">> {
  readonly master?: Partial<Primary> | null;
  readonly changeCounts?: ChangeCounts;
  readonly zones?: Readonly<Record<string, number>>;
  readonly nodes?: readonly string[];
  /** Nodes whose hosts are drained. */
  readonly drained?: readonly string[];
  readonly priorities?: Readonly<Record<string, number>>;
  /** Whether the replica set has ever been written to. */
  readonly begun?: boolean;
  readonly engine?: SetReplica["engine"];
}

const SERVING: Primary = {
  replicaset: "s",
  term: 7,
  node: "a",
  former: null,
  host: "host-a",
  next: null,
  released: false,
  position: null,
  version: 1,
};
const FREE: Partial<Primary> = { node: null, former: "a", released: true };

/** A healthy replication link to the primary. */
const LINK = { uuid: "a", address: null, state: "follow", lagS: 0, error: null };

function reportWith(link: typeof LINK, changes = 9): EngineReport {
  return { position: `{"1":${changes}}`, replication: [link] } as unknown as EngineReport;
}

/**
 * Returns the next election step. By default, `a` is both the current and the configured primary (version 1), and `a`,
 * `b` and `c` have 9 changes each.
 */
function decide({
  master = {},
  changeCounts = { a: 9, b: 9, c: 9 },
  zones = {},
  nodes = ["a", "b", "c"],
  drained = [],
  priorities = {},
  begun = true,
  engine = "tarantool",
  ...more
}: Case): PrimaryStep {
  const known =
    master === null ? null : { ...SERVING, ...(begun ? { begun: true as const } : {}), ...master };
  const replicas = nodes.map((node): SetReplica => ({
    node,
    engine,
    zone: zones[node] ?? 1,
    peer: `host-${node}`,
    inService: !drained.includes(node),
    priority: priorities[node] ?? 100,
  }));
  const isUp = (peer: string) => peer.slice("host-".length) in changeCounts;
  return nextStep({
    replicaset: "s",
    version: 1,
    configuredPrimary: "a",
    replicas,
    master: known,
    vacantMs: 0,
    idleMs: 0,
    recordAgeMs: STABLE_MS,
    isLeaseExpired: false,
    isUp,
    isDown: (peer) => !isUp(peer),
    isPending: () => false,
    predatesRestore: () => false,
    quorum: null,
    failover: true,
    reportOf: (node) => {
      const changes = changeCounts[node] ?? null;
      const takesWrites = known?.node === node;
      return changes === null ? null : { ...reportWith(LINK, changes), takesWrites };
    },
    ...more,
  });
}

const release = (next: string | null, version: number) => ({
  type: "master.release",
  replicaset: "s",
  term: 7,
  next,
  reason: expect.any(String),
  version,
});
const grant = (node: string, more: object = {}) => ({
  type: "master.grant",
  replicaset: "s",
  term: 7,
  node,
  position: '{"1":9}',
  version: 1,
  reason: expect.any(String),
  ...more,
});
const query = (...nodes: string[]) => ({ type: "ask", nodes });

describe("a replica set with a primary", () => {
  test.each<[string, Case, object | null]>([
    ["is left alone", {}, null],
    ["is unchanged if a newer version names the same primary", { version: 2 }, null],
    [
      "follows a newer version naming another primary",
      { version: 2, configuredPrimary: "b" },
      release("b", 2),
    ],
    ["does not retry a version", { version: 1, configuredPrimary: "b" }, null],
    [
      "waits for a requested primary on a down host",
      { version: 2, configuredPrimary: "b", changeCounts: { a: 9, c: 9 } },
      null,
    ],
    [
      "queries an unresponsive requested primary",
      { version: 2, configuredPrimary: "b", changeCounts: { a: 9, b: null } },
      query("b", "a"),
    ],
    [
      "waits for a requested primary to start replicating",
      { version: 2, configuredPrimary: "b", changeCounts: { a: 9, b: 0 } },
      query("b", "a"),
    ],
    [
      "switches over when empty",
      { version: 2, configuredPrimary: "b", changeCounts: { a: 0, b: 0 } },
      release("b", 2),
    ],
    [
      "keeps a primary that still awaits its predecessor's data",
      {
        version: 2,
        configuredPrimary: "b",
        master: { former: "c", position: "{}" },
        reportOf: () => ({ position: '{"1":9}', takesWrites: false }) as EngineReport,
      },
      query("b", "a"),
    ],
    ["releases a primary on a dead host", { changeCounts: { b: 9, c: 9 } }, release(null, 1)],
    [
      "marks a version applied if its primary is dead",
      { version: 2, changeCounts: { b: 9 } },
      release(null, 2),
    ],
    [
      "keeps an unmet request pending when the primary dies",
      { version: 2, configuredPrimary: "b", changeCounts: { c: 9 } },
      release(null, 1),
    ],
    ["releases a primary that stays unwritable", { idleMs: STALL_MS }, release(null, 1)],
    [
      "keeps an unwritable primary with no candidate",
      { idleMs: STALL_MS, changeCounts: { a: 9 }, isDown: () => false },
      null,
    ],
    [
      "keeps an unwritable primary while empty",
      { begun: false, idleMs: STALL_MS, changeCounts: { a: 0, b: 0 } },
      null,
    ],
    ["keeps a primary not known to be down", { changeCounts: { b: 9 }, isDown: () => false }, null],
    ["keeps a dead primary without failover", { changeCounts: { b: 9 }, failover: false }, null],
    [
      "replaces a dead primary on request, even without failover",
      { changeCounts: { b: 9 }, failover: false, version: 2, configuredPrimary: "b" },
      release("b", 2),
    ],
    [
      "releases a primary removed from the set",
      { nodes: ["b", "c"], version: 2, configuredPrimary: "b" },
      release(null, 1),
    ],
    [
      "releases a primary now on another host, even without failover",
      { master: { host: "host-z" }, failover: false },
      release(null, 1),
    ],
  ])("%s", (_what, testCase, step) => expect(decide(testCase)).toEqual(step));
});

describe("a configuration version that names another primary", () => {
  const down = { ...LINK, state: "down", lagS: null };
  const takesWrites = { position: "new:900", takesWrites: true, replication: [] } as unknown as EngineReport;
  const named = (report: Partial<EngineReport>, more: Case = {}): PrimaryStep =>
    decide({
      version: 2,
      configuredPrimary: "b",
      engine: "redis",
      master: { former: "b" },
      reportOf: (node) => (node === "a" ? takesWrites : { ...takesWrites, takesWrites: false, ...report }),
      ...more,
    });

  test.each<[string, Partial<EngineReport>]>([
    ["is a restarted former primary", { position: "old:950", restored: true }],
    ["has writes the primary lacks", { position: "new:950", diverged: true }],
    ["is in its initial sync", { position: "own:1", replication: [down] }],
    ["is disconnected", { position: "new:800", replication: [{ ...down, error: "down for 9 s" }] }],
    ["follows the former primary", { position: "old:800", replication: [{ ...LINK, uuid: "c" }] }],
  ])("does not cause a switchover while the target %s", (_what, report) =>
    expect(named(report)).toEqual(query("b", "a", "c")),
  );

  test.each<[string, Partial<EngineReport>]>([
    ["is streaming writes", { position: "new:800", replication: [LINK] }],
    ["already has all writes", { position: "new:900", replication: [{ ...down, error: "down for 1 s" }] }],
  ])("causes a switchover when the target %s", (_what, report) =>
    expect(named(report)).toEqual(release("b", 2)),
  );

  test("replaces a dead, previously promoted primary even with failover disabled", () => {
    const step = decide({
      master: { former: "c" },
      changeCounts: { b: 9, c: 9 },
      failover: false,
      version: 2,
      configuredPrimary: "b",
    });
    expect(step).toEqual(release("b", 2));
  });
});

describe("a replica set whose primary's host is drained", () => {
  const behind = { ...LINK, lagS: 60 };
  test.each<[string, Case, object | null]>([
    ["switches over to an in-sync replica", {}, release("b", 1)],
    ["prefers the same zone", { zones: { b: 2 } }, release("c", 1)],
    [
      "waits for an in-sync replica",
      { reportOf: (node) => reportWith(behind, node === "a" ? 9 : 5) },
      query("b", "c", "a"),
    ],
    ["does not take an idle link for lag", { reportOf: () => reportWith(behind) }, release("b", 1)],
    ["is unchanged if all are drained", { drained: ["a", "b", "c"] }, null],
    ["is unchanged with no replica up", { changeCounts: { a: 9 } }, null],
    ["is unchanged without failover", { failover: false }, null],
    ["keeps a newly promoted primary for a while", { recordAgeMs: STABLE_MS - 1 }, null],
  ])("%s", (_what, testCase, step) => expect(decide({ drained: ["a"], ...testCase })).toEqual(step));

  test.each<[string, Case, object | null]>([
    ["is not promoted", {}, null],
    ["is promoted if all are drained", { drained: ["a", "b", "c"] }, release("b", 2)],
    ["is promoted without failover", { failover: false }, release("b", 2)],
  ])("a requested primary on a drained host: %s", (_what, testCase, step) =>
    expect(decide({ version: 2, configuredPrimary: "b", drained: ["b"], ...testCase })).toEqual(step),
  );
});

const reportWithHistory = (history: string[]) =>
  ({ position: '{"1":9}', ...(history.length > 0 ? { history } : {}) }) as EngineReport;

describe("a former primary that may still write", () => {
  test.each([
    [{}, 2600],
    [{ leaseMs: 1000 }, 2600],
    [{ leaseMs: 10_000 }, 10_100],
  ])("is given its lease and a margin for clock drift: %j, %i ms", (lease, waitMs) => {
    expect(releaseMsOf({ ...SERVING, ...lease })).toBe(waitMs);
  });

  /** The former primary a is unreachable, and its own lease ended an hour ago. */
  const withFailsafeLease = (grantedBy: readonly string[], released: boolean) =>
    decide({
      master: { ...FREE, released },
      vacantMs: 3_600_000,
      reportOf: (node) =>
        node === "a" ? null : { ...reportWith(LINK), ...(grantedBy.includes(node) && { agreed: true }) },
    });

  test.each([[["b"]], [["c"]], [["b", "c"]]])("gets no successor under a failsafe lease from %j", (nodes) => {
    expect(withFailsafeLease(nodes, false)).toEqual(query("a", "b", "c"));
  });

  test("gets a successor once the failsafe lease has ended", () => {
    expect(withFailsafeLease([], false)).toEqual(grant("b"));
  });

  test("gets a successor once it has confirmed that it stopped writing", () => {
    expect(withFailsafeLease(["b", "c"], true)).toEqual(grant("b"));
  });
});

describe("a replica set without a primary", () => {
  test.each<[string, Case, object | null]>([
    ["waits until no node can accept writes", { master: FREE, vacantMs: -1 }, null],
    [
      "waits while the former primary may hold a failsafe lease",
      {
        master: { ...FREE, released: false },
        reportOf: (node) =>
          node === "a" ? null : { ...reportWith(LINK), ...(node === "c" && { agreed: true }) },
      },
      query("a", "b", "c"),
    ],
    [
      "starts with the requested primary",
      { master: null, changeCounts: { a: 0, b: 0 } },
      grant("a", { term: 0, position: null }),
    ],
    [
      "gives the requested primary time to start",
      { master: null, changeCounts: { a: null, b: 0 } },
      query("a", "c"),
    ],
    [
      "starts with another node if the requested one is down; the request stays",
      { master: null, changeCounts: { b: 0, c: 0 } },
      grant("b", { term: 0, position: null, version: 0 }),
    ],
    [
      "waits for its first primary without failover",
      { master: null, changeCounts: { b: 0 }, failover: false },
      query("a", "c"),
    ],
    [
      "starts with the node that has data, despite the request",
      { master: null, reportOf: (node) => reportWithHistory(node === "b" ? ["x"] : []) },
      grant("b", { term: 0, position: null, version: 0 }),
    ],
    [
      "does not start until every node reports its data",
      {
        master: null,
        reportOf: (node) => ({ ...reportWithHistory([]), ...(node === "b" ? { history: [] } : {}) }),
      },
      query("b"),
    ],
    [
      "does not start if two nodes' data differs",
      { master: null, reportOf: (node) => reportWithHistory(node === "a" ? [] : [node]) },
      { type: "rivals", nodes: ["b", "c"] },
    ],
    [
      "starts on an undrained host if possible",
      { master: null, changeCounts: { a: 0, b: 0, c: 0 }, drained: ["a", "b"] },
      grant("c", { term: 0, position: null, version: 0 }),
    ],
    ["elects the node with most data", { master: FREE, changeCounts: { a: 8, b: 8, c: 9 } }, grant("c")],
    [
      "elects the node with most data even if drained",
      { master: FREE, changeCounts: { b: 8, c: 9 }, drained: ["c"] },
      grant("c"),
    ],
    ["prefers an undrained host", { master: FREE, drained: ["b"] }, grant("c")],
    ["queries all nodes on live hosts", { master: FREE, changeCounts: { a: null, b: 9, c: 9 } }, query("a")],
    [
      "times out waiting for reports",
      { master: FREE, changeCounts: { a: null, b: 9 }, vacantMs: REPORT_MS },
      grant("b"),
    ],
    [
      "asks a former Redis primary that left no position",
      { master: FREE, engine: "redis", changeCounts: { a: null, b: 9, c: 9 }, isPending: () => true },
      query("a"),
    ],
    ["does not wait for dead nodes", { master: FREE, changeCounts: { b: 9 } }, grant("b")],
    ["avoids the primary that just stepped down", { master: FREE }, grant("b")],
    ["avoids the primary that was just deposed", { master: { ...FREE, released: false } }, grant("b")],
    ["prefers the former primary's zone", { master: FREE, zones: { a: 2, c: 2 } }, grant("c")],
    ["prefers the requested node on a tie", { master: FREE, configuredPrimary: "c" }, grant("c")],
    [
      "never elects an empty node while another may have data",
      { master: FREE, changeCounts: { b: 0, c: 0 }, vacantMs: 1e9 },
      query("a", "b", "c"),
    ],
    [
      "elects a node with no writes since its full sync",
      {
        master: FREE,
        changeCounts: { b: 0 },
        reportOf: (node) =>
          node === "b" ? ({ position: '{"1":0}', history: ["s"] } as unknown as EngineReport) : null,
      },
      grant("b", { position: '{"1":0}' }),
    ],
    [
      "re-elects the former primary if no other node has data",
      { master: FREE, changeCounts: { a: 0, b: 0, c: 0 } },
      grant("a", { position: '{"1":0}' }),
    ],
    [
      "waits for the former primary's unreplicated writes",
      { master: { ...FREE, position: '{"1":10}' }, vacantMs: REPORT_MS },
      query("a", "b", "c"),
    ],
    [
      "times out waiting for catch-up",
      { master: { ...FREE, position: '{"1":10}' }, vacantMs: BACKOFF_MS },
      grant("b"),
    ],
    [
      "prefers the former primary's writes to more unrelated ones",
      {
        master: { ...FREE, position: '{"1":9}' },
        changeCounts: { b: 9, c: 50 },
        reportOf: (node) => ({ position: node === "b" ? '{"1":9}' : '{"2":50}' }) as EngineReport,
      },
      grant("b"),
    ],
    [
      "starts over if the former primary was empty",
      { begun: false, master: FREE, changeCounts: { a: 0, b: 0 }, configuredPrimary: "b" },
      grant("b", { position: null }),
    ],
    [
      "starts over if all replicas are empty on their own hosts",
      { master: FREE, changeCounts: { a: 0, b: 0, c: 0 } },
      grant("a", { position: '{"1":0}' }),
    ],
    [
      "never elects an empty former primary on a replacement host",
      { master: { ...FREE, host: "replaced" }, changeCounts: { a: 0, b: 0, c: 0 } },
      query("a", "b", "c"),
    ],
    [
      "never elects the empty replicas that a restore has created",
      { master: FREE, nodes: ["x"], configuredPrimary: "x", version: 2, changeCounts: { x: 0 } },
      query("x"),
    ],
    [
      "elects a new replica that has loaded a backup, if no former member is left",
      {
        master: {
          node: null,
          former: "a",
          among: ["b"],
          restore: { index: 7, node: "x", job: 1, awaited: true },
        },
        nodes: ["x"],
        changeCounts: { x: 9 },
      },
      grant("x", { position: '{"1":9}' }),
    ],
    [
      "waits for the former primary without failover",
      { master: FREE, failover: false, changeCounts: { b: 9, c: 9 } },
      query("a"),
    ],
    [
      "elects an operator's choice without failover",
      { master: FREE, failover: false, changeCounts: { b: 9 }, version: 2, configuredPrimary: "b" },
      grant("b", { version: 2 }),
    ],
  ])("%s", (_what, testCase, step) => expect(decide(testCase)).toEqual(step));
});

describe("a node with stale data", () => {
  const lost = { ...FREE, synced: ["b"], endedIn: 4 };
  test.each<[string, Case, object | null]>([
    [
      "is not elected, however long the vacancy",
      { master: lost, changeCounts: { c: 9 }, vacantMs: 1e9 },
      query("a", "b", "c"),
    ],
    [
      "is not elected for having more writes",
      {
        master: lost,
        changeCounts: { b: 9, c: 50 },
        reportOf: (node) =>
          node === "a" ? null : ({ position: node === "b" ? '{"1":9}' : '{"1":8,"2":50}' } as EngineReport),
      },
      grant("b"),
    ],
    [
      "is elected if it has all the others' writes and more",
      { master: lost, changeCounts: { a: 9, b: 9, c: 10 } },
      grant("c", { position: '{"1":10}' }),
    ],
    [
      "is not elected while an unresponsive node may have more",
      { master: lost, changeCounts: { a: 9, c: 10 } },
      grant("a"),
    ],
    [
      "is not elected if the former primary returns empty",
      { master: lost, changeCounts: { a: 0, c: 9 }, vacantMs: 1e9 },
      query("a", "b", "c"),
    ],
    [
      "is chosen once an operator has named it",
      { master: lost, changeCounts: { c: 9 }, version: 5, configuredPrimary: "c" },
      grant("c", { version: 5 }),
    ],
    [
      "is not elected if named before the others were lost",
      { master: lost, changeCounts: { c: 9 }, version: 4, configuredPrimary: "c", vacantMs: 1e9 },
      query("a", "b", "c"),
    ],
    ["does not displace an isolated primary", { master: { synced: [] }, idleMs: STALL_MS }, null],
  ])("%s", (_what, testCase, step) => expect(decide(testCase)).toEqual(step));
});

describe("a node excluded or ranked lower by replica-priority", () => {
  test.each<[string, Case, object | null]>([
    [
      "is not elected in a failover",
      { master: FREE, changeCounts: { b: 50, c: 9 }, priorities: { b: 0 } },
      grant("c"),
    ],
    [
      "is not elected as the last node left",
      { master: FREE, changeCounts: { b: 9 }, priorities: { b: 0 }, vacantMs: 1e9 },
      query("a", "b", "c"),
    ],
    ["is not elected in a drain", { drained: ["a"], priorities: { b: 0 } }, release("c", 1)],
    ["is promoted on request", { version: 2, configuredPrimary: "b", priorities: { b: 0 } }, release("b", 2)],
    ["ranks by priority among nodes with equal data", { master: FREE, priorities: { b: 101 } }, grant("c")],
  ])("%s", (_what, testCase, step) => expect(decide(testCase)).toEqual(step));
});

describe("election when a Redis that stayed up lacks the latest writes", () => {
  const running = (position: string) => ({ position, history: ["h"] });
  const restarted = (position: string, atMost: string) => ({ ...running(position), restored: true, atMost });
  const writer = restarted("old:900", "old:9000");
  const began = { at: "new:5000", after: "b" };
  test.each<[string, Readonly<Record<string, object>>, string, object?]>([
    ["the last primary beats its predecessor", { a: writer, b: running("old:5000") }, "a"],
    ["the last primary beats a deposed one that kept writing", { a: writer, b: running("old:90000") }, "a"],
    [
      "the last primary wins with no start position reported",
      { a: writer, b: running("old:5000") },
      "a",
      { began: undefined },
    ],
    [
      "the last primary beats a lagging replica",
      { a: restarted("new:5500", "new:9000"), b: running("new:6000") },
      "a",
    ],
    ["a replica that may have all writes wins", { a: writer, b: running("new:7950") }, "b"],
    [
      "the predecessor wins if the last primary lost its initial data",
      { a: restarted("old:900", "old:5500"), b: running("old:5000") },
      "b",
    ],
    [
      "the last primary's replica beats a deposed primary",
      { b: running("old:90000"), c: running("new:5100") },
      "c",
    ],
    ["the last primary wins if all restarted", { a: writer, b: restarted("old:900", "old:90000") }, "a"],
    ["a restarted replica beats a deposed primary", { b: running("old:90000"), c: writer }, "c"],
    [
      "a restarted deposed primary loses",
      { b: restarted("old:900", "old:90000"), c: running("new:5100") },
      "c",
    ],
  ])("%s", (_, reports, node, more = {}) => {
    const master = { ...FREE, began, ...more };
    const reportOf = (one: string) => (reports[one] ?? null) as EngineReport | null;
    expect(decide({ master, engine: "redis", reportOf, vacantMs: 1e9 })).toMatchObject({ node });
  });

  test("loses no write that reached a quorum", () => {
    const reports: Record<string, object> = { b: running("old:90000"), c: running("new:5100") };
    const reportOf = (one: string) => (reports[one] ?? null) as EngineReport | null;
    const master = { ...FREE, began };
    expect(decide({ master, engine: "redis", reportOf, quorum: 2, vacantMs: 1e9 })).toMatchObject({
      node: "c",
    });
  });
});

describe("election after all nodes restarted, as in a power cut", () => {
  const at = (offset: number, history = "h") => ({ ...reportWith(LINK), position: `${history}:${offset}` });
  const elects = (node: string, offset = 9) => grant(node, { position: `h:${offset}` });
  /** Builds a case of restarted nodes from each one's last recorded change count and timestamp. */
  const after = (notes: Readonly<Record<string, readonly [changes: number, at: number]>>): Case => ({
    master: FREE,
    engine: "redis",
    changeCounts: Object.fromEntries(Object.keys(notes).map((node) => [node, 9])),
    reportOf: (node) => {
      const [changes, dataAt = 0] = notes[node] ?? [];
      return changes === undefined ? null : { ...at(changes), restored: true, dataAt };
    },
  });
  test.each<[string, Case, object | null]>([
    [
      "re-elects the former primary, which has all writes",
      after({ a: [8, 0], b: [9, 900], c: [9, 900] }),
      elects("a", 8),
    ],
    [
      "elects a replica with more of the primary's writes on disk",
      {
        master: FREE,
        changeCounts: { a: 9, b: 9, c: 9 },
        engine: "redis",
        reportOf: (node) => {
          const atMost = `h:${{ a: 50, b: 60, c: 70 }[node]}`;
          return {
            position: "h:9",
            history: ["h"],
            restored: true,
            dataAt: 0,
            atMost,
          } as unknown as EngineReport;
        },
      },
      grant("c", { position: "h:9" }),
    ],
    ["skips a former primary with older data", after({ a: [8, 0], b: [9, 60_000], c: [8, 0] }), elects("b")],
    ["waits for a replica that may have stayed up", after({ a: [8, 0], b: [9, 900] }), query("a", "b", "c")],
    [
      "does not wait for a stale replica",
      { ...after({ a: [8, 0], b: [9, 900] }), master: { ...FREE, synced: ["b"] } },
      elects("a", 8),
    ],
    [
      "skips a former primary that is behind a running replica",
      {
        master: { ...FREE, synced: [] },
        engine: "redis",
        changeCounts: { a: 9, b: 9, c: 9 },
        reportOf: (node) =>
          node === "a" ? { ...at(5), restored: true, dataAt: 0, atMost: "h:8" } : at(node === "b" ? 8 : 9),
      },
      elects("c"),
    ],
    [
      "skips a former primary that leads only in another history",
      {
        master: { ...FREE, synced: ["c"] },
        engine: "redis",
        changeCounts: { a: 9, b: 9, c: 9 },
        reportOf: (node) =>
          node === "a" ? { ...at(50, "other"), restored: true, dataAt: 0 } : at(node === "b" ? 8 : 9),
      },
      elects("c"),
    ],
    [
      "re-elects a former primary that lost its position",
      {
        master: FREE,
        changeCounts: { a: 9, b: 9, c: 9 },
        engine: "redis",
        reportOf: (node) =>
          ({
            position: node === "a" ? "its-own:0" : `of-${node}:9`,
            history: [node],
            ...(node === "a" ? {} : { restored: true, dataAt: 60_000 }),
          }) as unknown as EngineReport,
      },
      grant("a", { position: "its-own:0" }),
    ],
    [
      "skips a replica that lost its position",
      {
        master: FREE,
        changeCounts: { a: 9, b: 9, c: 9 },
        engine: "redis",
        reportOf: (node) =>
          ({
            position: node === "b" ? "its-own:0" : `of-${node}:${node === "a" ? 8 : 9}`,
            history: [node],
            ...(node === "b" ? {} : { restored: true, dataAt: 0 }),
          }) as unknown as EngineReport,
      },
      grant("a", { position: "of-a:8" }),
    ],
    ["waits for the former primary", after({ b: [9, 0], c: [8, 0] }), query("a", "b", "c")],
    [
      "times out waiting for the former primary",
      { ...after({ b: [9, 0], c: [8, 0] }), vacantMs: RETURN_MS },
      elects("b"),
    ],
  ])("%s", (_what, testCase, step) => expect(decide(testCase)).toEqual(step));
});

describe("election among restarted Tarantools while c is unresponsive", () => {
  const after = (uptimes: Readonly<Record<string, number>>): Case => ({
    master: { ...FREE, position: '{"1":9}' },
    vacantMs: REPORT_MS,
    reportOf: (node) => {
      const uptimeS = uptimes[node];
      return uptimeS === undefined ? null : { ...reportWith(LINK), reloaded: true, uptimeS };
    },
  });
  /** Only `b` is back, and version 2 of the topology names a primary. */
  const named = (configuredPrimary: string, master: Partial<Primary>): Case => ({
    ...after({ b: 1 }),
    master: { ...FREE, position: '{"1":9}', endedIn: 1, ...master },
    configuredPrimary,
    version: 2,
  });
  test.each<[string, Case, object]>([
    ["waits if c may have writes the primary lost", after({ a: 600 }), query("a", "b", "c")],
    ["waits if c may have writes a replica lost", after({ b: 1 }), query("a", "b", "c")],
    ["times out waiting for c", { ...after({ a: 1 }), vacantMs: RETURN_MS }, grant("a")],
    [
      "waits despite a switchover that was requested before",
      named("b", { endedIn: 2 }),
      query("a", "b", "c"),
    ],
    [
      "waits despite a switchover that was under way",
      named("b", { endedIn: 2, version: 2, next: "b" }),
      query("a", "b", "c"),
    ],
    ["waits despite a new topology that still names the primary", named("a", {}), query("a", "b", "c")],
    ["proceeds if an operator has named a replica since", named("b", {}), grant("b", { version: 2 })],
    ["proceeds if the replica restarted long ago", after({ b: 600 }), grant("b")],
    ["proceeds if every write was synced to disk", { ...after({ a: 1 }), quorum: 2 }, grant("a")],
  ])("%s", (_what, testCase, step) => expect(decide(testCase)).toEqual(step));
});

describe("a replica set being restored from a backup", () => {
  const awaiting = (node: string, more: Partial<Primary> = {}) => ({
    ...FREE,
    restore: { index: 5, node, job: 1, awaited: true as const },
    ...more,
  });
  test.each<[string, Case, object | null]>([
    ["waits for the target node", { master: awaiting("b"), changeCounts: { a: 99, c: 99 } }, query("b")],
    [
      "waits for the backup to load",
      { master: awaiting("b"), reportOf: () => ({ history: [], position: "" }) as unknown as EngineReport },
      query("b"),
    ],
    [
      "elects the target even with less data",
      { master: awaiting("b"), changeCounts: { a: 99, b: 2 } },
      grant("b", { position: '{"1":2}' }),
    ],
    ["waits while the former primary may write", { master: awaiting("b"), vacantMs: -1 }, null],
    [
      "waits if the failsafe lease does not depend on the target",
      { master: awaiting("b", { released: false, among: ["c"] }) },
      query("b"),
    ],
    [
      "ignores a requested primary",
      { master: awaiting("b"), version: 4, configuredPrimary: "c" },
      grant("b", { version: 4 }),
    ],
  ])("%s", (_what, testCase, step) => expect(decide(testCase)).toEqual(step));

  test("treats data from before the restore or from another set as obsolete", () => {
    const primary: Primary = { ...SERVING, restore: { index: 5, node: "b", job: 1 } };
    const from = (replicaset: string, index: number) => predatesRestore(primary, { replicaset, index });
    expect([from("s", 4), from("s", 5), from("s", 6), from("other", 9)]).toEqual([true, false, false, true]);
    expect([
      predatesRestore(primary, undefined),
      predatesRestore(SERVING, undefined),
      predatesRestore(null, undefined),
    ]).toEqual([true, false, false]);
  });
});

test.each([
  ["is not awaited if the replicas prove every acknowledged write", 2, grant("b", { position: "2:900" })],
  ["is awaited if it may have acknowledged more", null, query("a")],
])("a crashed PostgreSQL primary %s", (_, quorum, expected) => {
  const reportOf = (node: string) =>
    node === "a" ? null : { ...reportWith(LINK), product: "postgres" as const, position: "2:900" };
  expect(decide({ engine: "postgres", master: FREE, quorum, reportOf })).toEqual(expected);
});

describe("a replica set with a write quorum", () => {
  const LOST: Case = {
    quorum: 2,
    vacantMs: REPORT_MS,
    master: { ...FREE, synced: ["b"], among: ["b", "c"], released: false },
  };
  const from = (reports: Readonly<Record<string, Partial<ReportOf<"tarantool"> & ReportOf<"redis">>>>) => ({
    changeCounts: Object.fromEntries(Object.keys(reports).map((node) => [node, 9])),
    reportOf: (node: string) => {
      const report = reports[node];
      return report === undefined ? null : ({ position: '{"1":9}', ...report } as EngineReport);
    },
  });
  test.each<[string, Case, object]>([
    [
      "waits for enough reports to overlap every write quorum",
      { changeCounts: { b: 9 } },
      query("a", "b", "c"),
    ],
    ["proceeds with enough reports", { changeCounts: { b: 9, c: 5 } }, grant("b")],
    [
      "elects the node with most data, regardless of in-sync status",
      { changeCounts: { b: 8, c: 9 } },
      grant("c"),
    ],
    [
      "prefers the last primary's writes to a higher position",
      from({ b: { turn: 6 }, c: { turn: 5, position: '{"1":20}' } }),
      grant("b"),
    ],
    [
      "does not count diverged nodes",
      from({ b: {}, c: { diverged: true, position: '{"1":20}' } }),
      query("a", "b", "c"),
    ],
    [
      "skips a stuck primary and its unreplicated writes",
      {
        ...from({ a: { stuck: true, turn: 7, position: '{"1":20}' }, b: {}, c: {} }),
        master: { ...FREE, position: '{"1":20}' },
      },
      grant("b"),
    ],
    [
      "elects a lone replica with all of a stuck primary's writes",
      { ...from({ a: { stuck: true }, b: {} }), master: { ...FREE, position: '{"1":9}' } },
      grant("b"),
    ],
    [
      "has a lone replica catch up from a stuck primary",
      from({ a: { stuck: true, position: '{"1":20}' }, b: {} }),
      grant("b", { position: '{"1":20}' }),
    ],
    [
      "elects the first primary again if it stepped down before any replica had synced",
      { master: FREE, changeCounts: { a: 9, b: 0, c: 0 } },
      grant("a"),
    ],
    [
      "counts the replicas that are stuck on unconfirmed writes, and elects the other",
      {
        changeCounts: { a: 9, b: 9, c: 9 },
        reportOf: (node) => ({ ...reportWith(LINK), ...(node !== "c" && { stuck: true }) }),
      },
      grant("c"),
    ],
    [
      "has the other catch up if the stuck replicas have more",
      {
        changeCounts: { a: 9, b: 9, c: 8 },
        reportOf: (node) => (node === "c" ? reportWith(LINK, 8) : { ...reportWith(LINK), stuck: true }),
      },
      grant("c"),
    ],
    ["does not count empty nodes", { changeCounts: { b: 9, c: 0 } }, query("a", "b", "c")],
    [
      "has the next primary catch up from a priority-0 node",
      { changeCounts: { b: 8, c: 9 }, priorities: { c: 0 } },
      grant("b"),
    ],
    [
      "elects an operator's choice",
      { changeCounts: { c: 5 }, configuredPrimary: "c", version: 2 },
      grant("c", { position: '{"1":5}', version: 2 }),
    ],
    [
      "needs more reports after the set has grown",
      { nodes: ["a", "b", "c", "d", "e"], quorum: 3, changeCounts: { d: 9, e: 9, b: 9 } },
      query("a", "b", "c", "d", "e"),
    ],
    [
      "needs all reports with a write quorum of 1",
      { quorum: 1, changeCounts: { b: 9, c: 9 } },
      query("a", "b", "c"),
    ],
  ])("%s", (_, more, step) => {
    expect(decide({ ...LOST, ...more })).toEqual(step);
  });

  describe("with Redis, whose exact position is unknown after a restart", () => {
    const restarted = (noted: number, atMost: number, more: Partial<ReportOf<"redis">> = {}) => ({
      position: `h:${noted}`,
      history: ["h"],
      restored: true as const,
      dataAt: 0,
      atMost: `h:${atMost}`,
      ...more,
    });
    const running = (offset: number) => ({ position: `h:${offset}`, history: ["h"] });
    const at = (node: string, offset: number) => grant(node, { position: `h:${offset}` });
    const waits = query("a", "b", "c");
    test.each<[string, Parameters<typeof from>[0], object, Partial<Primary>?]>([
      [
        "re-elects the last primary at its position, though a replica recorded more",
        { a: restarted(100, 1300), b: restarted(230, 1290), c: restarted(90, 1200) },
        at("a", 100),
      ],
      [
        "re-elects the last primary over a replica with more on disk",
        { a: restarted(100, 1300), b: restarted(900, 1990), c: restarted(90, 1200) },
        at("a", 100),
      ],
      [
        "re-elects the last primary over a running replica that may lag",
        { a: restarted(100, 1300), b: restarted(90, 1290), c: running(2000) },
        at("a", 100),
      ],
      [
        "elects the last writer, not a primary that never wrote",
        { a: restarted(200, 1300), b: restarted(100, 1290), c: restarted(90, 1200) },
        at("b", 100),
        { writer: { node: "b", term: 5 } },
      ],
      [
        "waits for the last primary if all replicas restarted",
        { b: restarted(9, 99), c: restarted(9, 99) },
        waits,
      ],
      ["waits for the last primary if one replica restarted", { b: restarted(9, 99), c: running(50) }, waits],
      [
        "proceeds if the replicas' recorded positions are exact",
        { b: restarted(9, 99, { isAll: true }), c: restarted(23, 99, { isAll: true }) },
        at("c", 23),
      ],
      ["proceeds if no replica restarted", { b: running(60), c: running(50) }, at("b", 60)],
      [
        "waits rather than elect a last primary with an outdated disk",
        { a: restarted(100, 1300), b: restarted(900, 1990, { dataAt: 60_000 }), c: restarted(90, 1200) },
        waits,
      ],
      [
        "waits rather than elect a last primary that is far behind",
        { a: restarted(100, 1300), c: running(1e6) },
        waits,
      ],
      [
        "waits rather than elect an empty last primary",
        { a: { position: "new:0" }, b: restarted(230, 1290), c: restarted(90, 1200) },
        waits,
      ],
    ])("%s", (_, reports, step, more = {}) => {
      const master = { ...LOST.master, ...more };
      expect(decide({ ...LOST, ...from(reports), master, engine: "redis", vacantMs: 1e9 })).toEqual(step);
    });

    test("does not wait for the last primary if every write is on both of two nodes", () => {
      const two = { nodes: ["a", "b"], master: { ...LOST.master, among: ["b"] }, vacantMs: 1e9 };
      expect(decide({ ...LOST, ...from({ b: restarted(9, 99) }), ...two, engine: "redis" })).toEqual(
        at("b", 9),
      );
    });

    test("does not wait for the last primary once an operator names another", () => {
      const named = {
        ...LOST,
        ...from({ b: restarted(20, 99), c: restarted(9, 99) }),
        configuredPrimary: "c",
        version: 2,
      };
      expect(decide({ ...named, engine: "redis" })).toEqual({ ...at("c", 9), version: 2 });
    });
  });

  test("one replica suffices if the former primary reported its final position", () => {
    const master = { ...FREE, position: '{"1":9}' };
    expect(decide({ ...LOST, master, changeCounts: { b: 9 } })).toEqual(grant("b"));
  });
});

describe("an election among Redis replicas that load, join or differ in version", () => {
  const RESTARTED = { restored: true, isAll: true } as const;
  const LOADING = { history: [], position: ":0" };
  const elect = (reports: Readonly<Record<string, Partial<EngineReport>>>, more: Case = {}) => {
    const step = decide({
      engine: "redis",
      master: FREE,
      vacantMs: 2 * RETURN_MS,
      changeCounts: Object.fromEntries(Object.keys(reports).map((node) => [node, 0])),
      reportOf: (node) => (node in reports ? redisReport(reports[node]) : null),
      ...more,
    });
    return step?.type === "master.grant" ? step.node : null;
  };

  test("a restarted replica waits for one that is loading, but a running one does not", () => {
    expect(elect({ a: LOADING, b: RESTARTED })).toBeNull();
    expect(elect({ a: LOADING, b: {} })).toBe("b");
  });

  test("a newer replica wins only if no older one provably has all writes", () => {
    const b = { version: "8.8.0", position: "h:12" };
    expect(elect({ a: {}, b, c: {} }, { quorum: 2 })).toBe("c");
    expect(elect({ b, c: {} }, { quorum: 2 })).toBe("b");
  });

  test.each([
    [["d", "e"], "b"],
    [[], null],
  ])("empty replicas block it unless they are new: %j", (joining, expected) => {
    const empty = { position: "new:0", history: undefined as never };
    const master = { ...FREE, synced: ["b", "c"], readiness: { ready: ["b", "c"], joining } };
    const nodes = ["a", "b", "c", "d", "e"];
    expect(elect({ b: {}, c: {}, d: empty, e: empty }, { master, nodes, quorum: 2 })).toBe(expected);
  });
});

describe("an election in a safe set", () => {
  /** `a` is lost unless it has a report. */
  const elect = (reports: Record<string, Partial<EngineReport> & { changes?: number }>, more: Case = {}) =>
    decide({
      master: { ...FREE, released: false },
      quorum: 2,
      vacantMs: REPORT_MS,
      changeCounts: Object.fromEntries(Object.keys(reports).map((node) => [node, 9])),
      reportOf: (node) =>
        node in reports ? { ...reportWith(LINK, reports[node]?.changes), ...reports[node] } : null,
      ...more,
    });

  test("counts only the replicas that have stopped confirming the last primary's writes", () => {
    expect(elect({ b: { confirmsFrom: 7 }, c: { confirmsFrom: 6 } })).toMatchObject({
      type: "ask",
      isUrgent: true,
    });
    expect(elect({ b: { confirmsFrom: 7 }, c: { confirmsFrom: 7 } })).toMatchObject({ node: "b" });
  });

  test("needs none of that once the last primary has left its final position", () => {
    const master = { ...FREE, position: '{"1":9}' };
    expect(elect({ b: { confirmsFrom: 0 } }, { master })).toMatchObject({ node: "b" });
  });

  describe.each([{ damage: "a page" }, { hasOtherCollation: true }] as const)("with %j", (flaw) => {
    test("lets a sound replica catch up from the flawed one", () => {
      expect(elect({ b: flaw, c: { changes: 5 } })).toMatchObject({ node: "c", position: '{"1":9}' });
    });

    test("promotes a flawed replica only if all are, or by force", () => {
      expect(elect({ b: flaw, c: flaw })).toMatchObject({ type: "ask" });
      expect(elect({ a: flaw, b: flaw, c: flaw })).toMatchObject({ type: "master.grant" });
      expect(elect({ b: flaw, c: flaw }, { configuredPrimary: "c", version: 2 })).toMatchObject({
        node: "c",
      });
    });
  });
});
