import { describe, expect, test } from "vitest";

import type { EngineReport } from "#shared/model/engine-status.ts";
import type { Primary } from "#shared/registry/records/primary.ts";
import { predatesRestore } from "#shared/databases/ha/restore-generations.ts";
import {
  IDLE_MS_MAX,
  nextStep,
  releaseMsOf,
  DRAIN_AFTER_MS,
} from "#shared/databases/ha/primary-decisions.ts";
import type { PrimaryStep, SetMember, SetView } from "#shared/databases/ha/replica-set-view.ts";
import { RETURN_MS_MAX, REPORTS_MS_MAX, CATCH_UP_MS_MAX } from "#shared/databases/ha/election.ts";

/** Number of changes each database reports; null means no report. An unlisted database's host is down. */
type ChangeCounts = Readonly<Record<string, number | null>>;

interface Case extends Partial<Omit<SetView, "master" | "setMembers">> {
  readonly master?: Partial<Primary> | null;
  readonly changeCounts?: ChangeCounts;
  readonly zones?: Readonly<Record<string, number>>;
  readonly nodes?: readonly string[];
  /** Nodes whose hosts are drained. */
  readonly drained?: readonly string[];
  readonly priorities?: Readonly<Record<string, number>>;
  /** Whether the replica set has ever been written to. */
  readonly begun?: boolean;
  readonly engine?: SetMember["engine"];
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
  const setMembers = nodes.map((node): SetMember => ({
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
    setMembers,
    master: known,
    vacantMs: 0,
    idleMs: 0,
    recordAgeMs: DRAIN_AFTER_MS,
    isLeaseExpired: false,
    isUp,
    isDown: (peer) => !isUp(peer),
    isPending: () => false,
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
  version,
});
const grant = (node: string, more: object = {}) => ({
  type: "master.grant",
  replicaset: "s",
  term: 7,
  node,
  position: '{"1":9}',
  version: 1,
  ...more,
});
const query = (...nodes: string[]) => ({ type: "ask", nodes });

describe("a replica set with a primary", () => {
  test.each<[string, Case, object | null]>([
    ["is left alone", {}, null],
    ["is left alone when a newer version names the same one", { version: 2 }, null],
    [
      "follows a newer version that names another one",
      { version: 2, configuredPrimary: "b" },
      release("b", 2),
    ],
    ["does not try a version again that was tried", { version: 1, configuredPrimary: "b" }, null],
    [
      "waits for a wished master whose host is down",
      { version: 2, configuredPrimary: "b", changeCounts: { a: 9, c: 9 } },
      null,
    ],
    [
      "asks a wished master that does not answer",
      { version: 2, configuredPrimary: "b", changeCounts: { a: 9, b: null } },
      query("b", "a"),
    ],
    [
      "waits for a wished master that has not begun to replicate",
      { version: 2, configuredPrimary: "b", changeCounts: { a: 9, b: 0 } },
      query("b", "a"),
    ],
    [
      "hands an empty set on",
      { version: 2, configuredPrimary: "b", changeCounts: { a: 0, b: 0 } },
      release("b", 2),
    ],
    [
      "does not take a master away that still waits for the data of the one before",
      {
        version: 2,
        configuredPrimary: "b",
        master: { former: "c", position: "{}" },
        reportOf: () => ({ position: '{"1":9}', takesWrites: false }) as EngineReport,
      },
      query("b", "a"),
    ],
    ["releases one whose host is dead", { changeCounts: { b: 9, c: 9 } }, release(null, 1)],
    [
      "takes a version for followed whose master is dead",
      { version: 2, changeCounts: { b: 9 } },
      release(null, 2),
    ],
    [
      "keeps a wish open that could not be followed when the master died",
      { version: 2, configuredPrimary: "b", changeCounts: { c: 9 } },
      release(null, 1),
    ],
    ["releases one that has taken no writes for long", { idleMs: IDLE_MS_MAX }, release(null, 1)],
    [
      "keeps it while nobody else could go on",
      { idleMs: IDLE_MS_MAX, changeCounts: { a: 9 }, isDown: () => false },
      null,
    ],
    [
      "keeps it while nobody has written yet",
      { begun: false, idleMs: IDLE_MS_MAX, changeCounts: { a: 0, b: 0 } },
      null,
    ],
    ["releases nobody when nobody can tell", { changeCounts: { b: 9 }, isDown: () => false }, null],
    ["releases nobody without failover", { changeCounts: { b: 9 }, failover: false }, null],
    [
      "does what an operator says when it is dead, without failover, too",
      { changeCounts: { b: 9 }, failover: false, version: 2, configuredPrimary: "b" },
      release("b", 2),
    ],
    [
      "releases one that was taken out of the set",
      { nodes: ["b", "c"], version: 2, configuredPrimary: "b" },
      release(null, 1),
    ],
    [
      "releases one that another host declares by now, whoever decides about failures",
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
    ["is a former master that has restarted", { position: "old:950", restored: true }],
    ["has writes that the master lacks", { position: "new:950", diverged: true }],
    ["still gets its first data", { position: "own:1", replication: [down] }],
    ["has lost its master", { position: "new:800", replication: [{ ...down, error: "down for 9 s" }] }],
    ["follows the master before", { position: "old:800", replication: [{ ...LINK, uuid: "c" }] }],
  ])("does not cause a switchover while the target %s", (_what, report) =>
    expect(named(report)).toEqual(query("b", "a")),
  );

  test.each<[string, Partial<EngineReport>]>([
    ["gets the writes as they are made", { position: "new:800", replication: [LINK] }],
    ["has all of them already", { position: "new:900", replication: [down] }],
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
    ["hands the writes on to one that gets all of them", {}, release("b", 1)],
    ["first of all in its zone", { zones: { b: 2 } }, release("c", 1)],
    [
      "waits until one does",
      { reportOf: (node) => reportWith(behind, node === "a" ? 9 : 5) },
      query("b", "c", "a"),
    ],
    ["does not take an idle link for lag", { reportOf: () => reportWith(behind) }, release("b", 1)],
    ["stays where all are drained", { drained: ["a", "b", "c"] }, null],
    ["stays while nobody else is there", { changeCounts: { a: 9 } }, null],
    ["stays where only operators decide", { failover: false }, null],
    ["stays for a while when it has just become the master", { recordAgeMs: DRAIN_AFTER_MS - 1 }, null],
  ])("%s", (_what, testCase, step) => expect(decide({ drained: ["a"], ...testCase })).toEqual(step));

  test.each<[string, Case, object | null]>([
    ["is wished for in vain", {}, null],
    ["unless all are drained", { drained: ["a", "b", "c"] }, release("b", 2)],
    ["or only operators decide", { failover: false }, release("b", 2)],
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
    ["waits until nobody takes writes any more", { master: FREE, vacantMs: -1 }, null],
    [
      "waits while its former master may go on with the consent of the others, who get more data from it",
      {
        master: { ...FREE, released: false },
        reportOf: (node) =>
          node === "a" ? null : { ...reportWith(LINK), ...(node === "c" && { agreed: true }) },
      },
      query("a", "b", "c"),
    ],
    [
      "begins with the wished one",
      { master: null, changeCounts: { a: 0, b: 0 } },
      grant("a", { term: 0, position: null }),
    ],
    [
      "does not begin before its wished master has had time",
      { master: null, changeCounts: { a: null, b: 0 } },
      query("a", "c"),
    ],
    [
      "begins with another one when the wished one is down; it is still wished for",
      { master: null, changeCounts: { b: 0, c: 0 } },
      grant("b", { term: 0, position: null, version: 0 }),
    ],
    [
      "waits for its first master without failover",
      { master: null, changeCounts: { b: 0 }, failover: false },
      query("a", "c"),
    ],
    [
      "begins with the one that has data, whoever is wished for",
      { master: null, reportOf: (node) => reportWithHistory(node === "b" ? ["x"] : []) },
      grant("b", { term: 0, position: null, version: 0 }),
    ],
    [
      "does not begin while one has not told yet what it has",
      {
        master: null,
        reportOf: (node) => ({ ...reportWithHistory([]), ...(node === "b" ? { history: [] } : {}) }),
      },
      query("b"),
    ],
    [
      "does not begin where two have different data",
      { master: null, reportOf: (node) => reportWithHistory(node === "a" ? [] : [node]) },
      { type: "rivals", nodes: ["b", "c"] },
    ],
    [
      "begins on a host in service, if there is one",
      { master: null, changeCounts: { a: 0, b: 0, c: 0 }, drained: ["a", "b"] },
      grant("c", { term: 0, position: null, version: 0 }),
    ],
    ["gets the one with the most data", { master: FREE, changeCounts: { a: 8, b: 8, c: 9 } }, grant("c")],
    ["also on a drained host", { master: FREE, changeCounts: { b: 8, c: 9 }, drained: ["c"] }, grant("c")],
    ["prefers one whose host is in service", { master: FREE, drained: ["b"] }, grant("c")],
    ["asks all whose hosts are up", { master: FREE, changeCounts: { a: null, b: 9, c: 9 } }, query("a")],
    [
      "does not wait for them for ever",
      { master: FREE, changeCounts: { a: null, b: 9 }, vacantMs: REPORTS_MS_MAX },
      grant("b"),
    ],
    ["does not wait for dead ones", { master: FREE, changeCounts: { b: 9 } }, grant("b")],
    ["prefers others to the one that has just given up", { master: FREE }, grant("b")],
    ["or that was replaced without a word", { master: { ...FREE, released: false } }, grant("b")],
    ["prefers the former master's zone", { master: FREE, zones: { a: 2, c: 2 } }, grant("c")],
    ["prefers the wished one after that", { master: FREE, configuredPrimary: "c" }, grant("c")],
    [
      "never gets an empty one while another one may have data",
      { master: FREE, changeCounts: { b: 0, c: 0 }, vacantMs: 1e9 },
      query("a", "b", "c"),
    ],
    [
      "takes one that got its data at once and has followed no write since",
      {
        master: FREE,
        changeCounts: { b: 0 },
        reportOf: (node) =>
          node === "b" ? ({ position: '{"1":0}', history: ["s"] } as unknown as EngineReport) : null,
      },
      grant("b", { position: '{"1":0}' }),
    ],
    [
      "goes on with the former one where nobody else has anything",
      { master: FREE, changeCounts: { a: 0, b: 0, c: 0 } },
      grant("a", { position: '{"1":0}' }),
    ],
    [
      "waits for what the former one had beyond the others",
      { master: { ...FREE, position: '{"1":10}' }, vacantMs: REPORTS_MS_MAX },
      query("a", "b", "c"),
    ],
    [
      "gives that up at last",
      { master: { ...FREE, position: '{"1":10}' }, vacantMs: CATCH_UP_MS_MAX },
      grant("b"),
    ],
    [
      "prefers who has all of it to who has more of something else",
      {
        master: { ...FREE, position: '{"1":9}' },
        changeCounts: { b: 9, c: 50 },
        reportOf: (node) => ({ position: node === "b" ? '{"1":9}' : '{"2":50}' }) as EngineReport,
      },
      grant("b"),
    ],
    [
      "begins anew where the former one had nothing",
      { begun: false, master: FREE, changeCounts: { a: 0, b: 0 }, configuredPrimary: "b" },
      grant("b", { position: null }),
    ],
    [
      "waits for the former one without failover",
      { master: FREE, failover: false, changeCounts: { b: 9, c: 9 } },
      query("a"),
    ],
    [
      "does not, once an operator has named another one",
      { master: FREE, failover: false, changeCounts: { b: 9 }, version: 2, configuredPrimary: "b" },
      grant("b", { version: 2 }),
    ],
  ])("%s", (_what, testCase, step) => expect(decide(testCase)).toEqual(step));
});

describe("a node with stale data", () => {
  const lost = { ...FREE, synced: ["b"], endedIn: 4 };
  test.each<[string, Case, object | null]>([
    [
      "is not chosen, however long nobody else comes",
      { master: lost, changeCounts: { c: 9 }, vacantMs: 1e9 },
      query("a", "b", "c"),
    ],
    [
      "although it has written more",
      {
        master: lost,
        changeCounts: { b: 9, c: 50 },
        reportOf: (node) =>
          node === "a" ? null : ({ position: node === "b" ? '{"1":9}' : '{"1":8,"2":50}' } as EngineReport),
      },
      grant("b"),
    ],
    [
      "unlike one that has all that the others have, and more",
      { master: lost, changeCounts: { a: 9, b: 9, c: 10 } },
      grant("c", { position: '{"1":10}' }),
    ],
    [
      "but not while another one does not answer, which may have even more",
      { master: lost, changeCounts: { a: 9, c: 10 } },
      grant("a"),
    ],
    [
      "nor although the one that had most comes back empty",
      { master: lost, changeCounts: { a: 0, c: 9 }, vacantMs: 1e9 },
      query("a", "b", "c"),
    ],
    [
      "is chosen once an operator has named it",
      { master: lost, changeCounts: { c: 9 }, version: 5, configuredPrimary: "c" },
      grant("c", { version: 5 }),
    ],
    [
      "not where that was before the others were lost",
      { master: lost, changeCounts: { c: 9 }, version: 4, configuredPrimary: "c", vacantMs: 1e9 },
      query("a", "b", "c"),
    ],
    ["is no reason to end a master that was cut off", { master: { synced: [] }, idleMs: IDLE_MS_MAX }, null],
  ])("%s", (_what, testCase, step) => expect(decide(testCase)).toEqual(step));
});

describe("a node excluded or ranked lower by replica-priority", () => {
  test.each<[string, Case, object | null]>([
    [
      "gets no writes when the master is lost",
      { master: FREE, changeCounts: { b: 50, c: 9 }, priorities: { b: 0 } },
      grant("c"),
    ],
    [
      "not even where nobody else is left",
      { master: FREE, changeCounts: { b: 9 }, priorities: { b: 0 }, vacantMs: 1e9 },
      query("a", "b", "c"),
    ],
    ["nor those of a drained host", { drained: ["a"], priorities: { b: 0 } }, release("c", 1)],
    [
      "is followed when it is wished for",
      { version: 2, configuredPrimary: "b", priorities: { b: 0 } },
      release("b", 2),
    ],
    [
      "comes after others with as much data by its number",
      { master: FREE, priorities: { b: 101 } },
      grant("c"),
    ],
  ])("%s", (_what, testCase, step) => expect(decide(testCase)).toEqual(step));
});

describe("election when a Redis that stayed up lacks the latest writes", () => {
  const running = (position: string) => ({ position, history: ["h"] });
  const restarted = (position: string, atMost: string) => ({ ...running(position), restored: true, atMost });
  const writer = restarted("old:900", "old:9000");
  const began = { at: "new:5000", after: "b" };
  test.each<[string, Readonly<Record<string, object>>, string, object?]>([
    ["the last master goes on, not the one before it", { a: writer, b: running("old:5000") }, "a"],
    ["though that one has written more after it was deposed", { a: writer, b: running("old:90000") }, "a"],
    [
      "or before the last one has told where it began",
      { a: writer, b: running("old:5000") },
      "a",
      { began: undefined },
    ],
    ["nor a replica that lagged", { a: restarted("new:5500", "new:9000"), b: running("new:6000") }, "a"],
    ["but a replica that may have all does", { a: writer, b: running("new:7950") }, "b"],
    [
      "and the one before, where the last one has lost what it began with",
      { a: restarted("old:900", "old:5500"), b: running("old:5000") },
      "b",
    ],
    ["a replica of the last one comes first", { b: running("old:90000"), c: running("new:5100") }, "c"],
    ["after a power cut of all, too", { a: writer, b: restarted("old:900", "old:90000") }, "a"],
    ["also one that has restarted", { b: running("old:90000"), c: writer }, "c"],
    [
      "a deposed master that has restarted does not",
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
  /** Builds a case of restarted nodes from each one's last recorded change count and timestamp. */
  const after = (notes: Readonly<Record<string, readonly [changes: number, at: number]>>): Case => ({
    master: FREE,
    changeCounts: Object.fromEntries(Object.keys(notes).map((node) => [node, 9])),
    reportOf: (node) => {
      const [changes, dataAt = 0] = notes[node] ?? [];
      return changes === undefined ? null : { ...reportWith(LINK, changes), restored: true, dataAt };
    },
  });
  test.each<[string, Case, object | null]>([
    [
      "the former master goes on, which has all that others have",
      after({ a: [8, 0], b: [9, 900], c: [9, 900] }),
      grant("a", { position: '{"1":8}' }),
    ],
    [
      "unless more of what it had written is on the disk of another one",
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
    ["unless its data is older", after({ a: [8, 0], b: [9, 60_000], c: [8, 0] }), grant("b")],
    [
      "a replica is waited for that may have had power all the time",
      after({ a: [8, 0], b: [9, 900] }),
      query("a", "b", "c"),
    ],
    [
      "not one that lacked data before",
      { ...after({ a: [8, 0], b: [9, 900] }), master: { ...FREE, synced: ["b"] } },
      grant("a", { position: '{"1":8}' }),
    ],
    [
      "not one that goes on from what another one had written last",
      {
        master: { ...FREE, synced: [] },
        changeCounts: { a: 9, b: 9, c: 9 },
        reportOf: (node) =>
          node === "a"
            ? { ...reportWith(LINK, 5), restored: true, dataAt: 0, atMost: '{"1":8}' }
            : reportWith(LINK, node === "b" ? 8 : 9),
      },
      grant("c"),
    ],
    [
      "not even where it seems to have more, as it counted otherwise before",
      {
        master: { ...FREE, synced: ["c"] },
        changeCounts: { a: 9, b: 9, c: 9 },
        reportOf: (node) =>
          node === "a"
            ? ({ position: '{"2":50}', restored: true, dataAt: 0 } as EngineReport)
            : reportWith(LINK, node === "b" ? 8 : 9),
      },
      grant("c"),
    ],
    [
      "it goes on also where it has forgotten how much it had",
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
      "another one does not that has forgotten it",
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
    ["it is waited for", after({ b: [9, 0], c: [8, 0] }), query("a", "b", "c")],
    ["not for ever", { ...after({ b: [9, 0], c: [8, 0] }), vacantMs: RETURN_MS_MAX }, grant("b")],
  ])("%s", (_what, testCase, step) => expect(decide(testCase)).toEqual(step));
});

describe("election among restarted Tarantools while c is unresponsive", () => {
  const after = (uptimes: Readonly<Record<string, number>>): Case => ({
    master: { ...FREE, position: '{"1":9}' },
    vacantMs: REPORTS_MS_MAX,
    reportOf: (node) => {
      const uptimeS = uptimes[node];
      return uptimeS === undefined ? null : { ...reportWith(LINK), reloaded: true, uptimeS };
    },
  });
  test.each<[string, Case, object]>([
    ["waits: c may have what the master has lost", after({ a: 600 }), query("a", "b", "c")],
    ["or what a replica has lost", after({ b: 1 }), query("a", "b", "c")],
    ["not for ever", { ...after({ a: 1 }), vacantMs: RETURN_MS_MAX }, grant("a")],
    ["not where the replica has restarted long ago", after({ b: 600 }), grant("b")],
    ["not where each write was on the disk first", { ...after({ a: 1 }), quorum: 2 }, grant("a")],
  ])("%s", (_what, testCase, step) => expect(decide(testCase)).toEqual(step));
});

describe("a replica set being restored from a backup", () => {
  const awaiting = (node: string, more: Partial<Primary> = {}) => ({
    ...FREE,
    restore: { index: 5, node, job: 1, awaited: true as const },
    ...more,
  });
  test.each<[string, Case, object | null]>([
    [
      "waits for the node that gets it",
      { master: awaiting("b"), changeCounts: { a: 99, c: 99 } },
      query("b"),
    ],
    [
      "waits until that has loaded it",
      { master: awaiting("b"), reportOf: () => ({ history: [], position: "" }) as unknown as EngineReport },
      query("b"),
    ],
    [
      "goes on there, however little that is",
      { master: awaiting("b"), changeCounts: { a: 99, b: 2 } },
      grant("b", { position: '{"1":2}' }),
    ],
    ["not while the former master may take writes", { master: awaiting("b"), vacantMs: -1 }, null],
    [
      "nor where that one would not ask the node for its consent",
      { master: awaiting("b", { released: false, among: ["c"] }) },
      query("b"),
    ],
    [
      "follows no version meanwhile",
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

describe("a replica set with a write quorum", () => {
  const LOST: Case = {
    quorum: 2,
    vacantMs: REPORTS_MS_MAX,
    master: { ...FREE, synced: ["b"], among: ["b", "c"], released: false },
  };
  const from = (reports: Readonly<Record<string, Partial<EngineReport>>>) => ({
    changeCounts: Object.fromEntries(Object.keys(reports).map((node) => [node, 9])),
    reportOf: (node: string) => {
      const report = reports[node];
      return report === undefined ? null : ({ position: '{"1":9}', ...report } as EngineReport);
    },
  });
  test.each<[string, Case, object]>([
    [
      "waits until all but fewer than those have told what they have",
      { changeCounts: { b: 9 } },
      query("a", "b", "c"),
    ],
    ["goes on with those that have", { changeCounts: { b: 9, c: 5 } }, grant("b")],
    ["takes the one with most, whoever was known to have all", { changeCounts: { b: 8, c: 9 } }, grant("c")],
    [
      "takes who has the writes of the last master, not who has more",
      from({ b: { turn: 6 }, c: { turn: 5, position: '{"1":20}' } }),
      grant("b"),
    ],
    [
      "counts nobody who has diverged",
      from({ b: {}, c: { diverged: true, position: '{"1":20}' } }),
      query("a", "b", "c"),
    ],
    [
      "goes on without a last master that cannot, and without what only that has",
      {
        ...from({ a: { stuck: true, turn: 7, position: '{"1":20}' }, b: {}, c: {} }),
        master: { ...FREE, position: '{"1":20}' },
      },
      grant("b"),
    ],
    [
      "or with one alone that has all of that",
      { ...from({ a: { stuck: true }, b: {} }), master: { ...FREE, position: '{"1":9}' } },
      grant("b"),
    ],
    ["but not with too few", from({ a: { stuck: true }, b: {} }), query("a", "b", "c")],
    ["counts nobody without data", { changeCounts: { b: 9, c: 0 } }, query("a", "b", "c")],
    [
      "gives the data of one that is not to lead to the next master",
      { changeCounts: { b: 8, c: 9 }, priorities: { c: 0 } },
      grant("b"),
    ],
    [
      "does what an operator asks for",
      { changeCounts: { c: 5 }, configuredPrimary: "c", version: 2 },
      grant("c", { position: '{"1":5}', version: 2 }),
    ],
    [
      "needs more answers where the set has grown",
      { nodes: ["a", "b", "c", "d", "e"], quorum: 3, changeCounts: { d: 9, e: 9, b: 9 } },
      query("a", "b", "c", "d", "e"),
    ],
    [
      "needs all where a write was answered by the master alone",
      { quorum: 1, changeCounts: { b: 9, c: 9 } },
      query("a", "b", "c"),
    ],
  ])("%s", (_, more, step) => {
    expect(decide({ ...LOST, ...more })).toEqual(step);
  });

  describe("with Redis, whose exact position is unknown after a restart", () => {
    const restarted = (noted: number, atMost: number, more: Partial<EngineReport> = {}) => ({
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
        "goes on with the last master, from where that is, though a replica has noted more",
        { a: restarted(100, 1300), b: restarted(230, 1290), c: restarted(90, 1200) },
        at("a", 100),
      ],
      [
        "also where a replica seems to have more on its disk",
        { a: restarted(100, 1300), b: restarted(900, 1990), c: restarted(90, 1200) },
        at("a", 100),
      ],
      [
        "and where one has kept its power, but may have lagged",
        { a: restarted(100, 1300), b: restarted(90, 1290), c: running(2000) },
        at("a", 100),
      ],
      [
        "goes on with who has written last, not with one that was about to",
        { a: restarted(200, 1300), b: restarted(100, 1290), c: restarted(90, 1200) },
        at("b", 100),
        { writer: { node: "b", term: 5 } },
      ],
      [
        "waits for the last master where the others have restarted",
        { b: restarted(9, 99), c: restarted(9, 99) },
        waits,
      ],
      ["or one of them", { b: restarted(9, 99), c: running(50) }, waits],
      [
        "not where they have got nothing after what they had noted",
        { b: restarted(9, 99, { isAll: true }), c: restarted(23, 99, { isAll: true }) },
        at("c", 23),
      ],
      ["nor where they have not restarted", { b: running(60), c: running(50) }, at("b", 60)],
      [
        "takes no last master whose disk is from an earlier time",
        { a: restarted(100, 1300), b: restarted(900, 1990, { dataAt: 60_000 }), c: restarted(90, 1200) },
        at("b", 900),
      ],
      ["nor one that is far behind", { a: restarted(100, 1300), c: running(1e6) }, at("c", 1e6)],
      [
        "nor one without data",
        { a: { position: "new:0" }, b: restarted(230, 1290), c: restarted(90, 1200) },
        at("b", 230),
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
