import { afterEach, expect, test, vi } from "vitest";

import type { DatabaseLoop } from "#agent/databases/ha/database-loop.ts";
import { requireReady } from "#agent/databases/tasks/await-ready.ts";
import { switchOver } from "#agent/databases/tasks/switchover.ts";
import { runUpgradeTask } from "#agent/databases/tasks/upgrade-engine.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import { routesOf } from "#shared/databases/proxy/routing-table.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { inClearText } from "#shared/registry/queries/database-login-encryption.ts";
import { engineWith, startLoop } from "#test/support/fakes/database-loop-fixture.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { FULL_SYNC, redisReport } from "#test/support/fakes/redis-report.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

// The loop of `a`, the primary of a safe Redis, records its replicas' readiness. The proxy and the jobs act on that.

const NEWER = { version: "8.8.0" };
/** The primary queries each replica within this time. */
const ROUND_MS = 3000;

let clock: FakeClock;
let registry: LocalRegistry;
let loop: DatabaseLoop;
/** How each database differs from a healthy one. Null: it does not respond. */
let reports: Record<string, Partial<EngineReport> | null>;

const reportOf = async (node: string) =>
  reports[node] === null ? null : redisReport({ takesWrites: node === "a", ...reports[node] });
const membersOf = (nodes: string) => nodes.split("").map((uuid) => ({ uuid, master: uuid === "a" }));

async function must(...commands: Command[]): Promise<void> {
  for (const command of commands)
    expect((await registry.submit(command, { by: "test" })).result).toMatchObject({ ok: true });
}

async function start(nodes = "abc"): Promise<void> {
  clock = new FakeClock();
  registry = new LocalRegistry({ clock });
  const set = { promise: "safe", port: 10_000, read_port: 10_100, nodes: membersOf(nodes) } as const;
  registry.replace(withReplicaSet(["a", "b", "c"], { engine: "redis", set }).state);
  reports = {};
  const engine = engineWith(clock, { report: async () => (await reportOf("a")) as EngineReport });
  const setting = { engine: "redis", managed: true, workDir: "/srv/shop" } as const;
  loop = startLoop({ registry, clock, setting, engine, reportOf });
  await must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
  await clock.advance(ROUND_MS);
}

async function observe(changed: typeof reports, ms = ROUND_MS): Promise<void> {
  reports = changed;
  await clock.advance(ms);
}

function resize(nodes: string): Promise<void> {
  return must({ type: "replicaset.update", uuid: SET, nodes: membersOf(nodes) }, { type: "config.apply" });
}

/** What the proxy on the host of `b` does. */
function proxy() {
  const [writes, reads] = routesOf(registry.state, {
    self: "peer-2",
    isAlive: () => true,
    openLogins: inClearText,
  });
  return { confirmations: writes?.safe?.replicas, readsFrom: reads?.target?.host };
}

function partsOf(node: string, installed = "7.0.15") {
  const statusOf = async (uuid: string) => ({ uuid, applied: 1, error: null, report: await reportOf(uuid) });
  return {
    registry,
    clock,
    kind: "redis",
    neighbours: { reportOf, statusOf },
    report: () => reportOf(node),
    installed: async () => installed,
    replacedFiles: async (): Promise<readonly string[]> => [],
    reinitializer: { isManaged: true, restart: vi.fn<() => Promise<void>>() },
  } as const;
}

const TASK = {
  params: { replicaset: SET, node: "b", restart: true, to: [] },
  signal: new AbortController().signal,
  appendLog: () => {},
} as unknown as HostTask;

function track(work: Promise<unknown>): { outcome: string } {
  const tracked = { outcome: "running" };
  void work.then(() => "done", errorMessage).then((outcome) => Object.assign(tracked, { outcome }));
  return tracked;
}

afterEach(() => {
  void loop[Symbol.asyncDispose]();
  return clock.advance(ROUND_MS);
});

test("new replicas raise the write quorum, and end the job, only once they are ready", async () => {
  await start("a");
  reports = { b: FULL_SYNC, c: FULL_SYNC };
  await resize("abc");
  expect(proxy()).toEqual({ confirmations: 0, readsFrom: "a" });
  const job = track(requireReady("b", TASK, partsOf("b")));
  await observe({ b: { lacksAof: true }, c: FULL_SYNC }, 20_000);
  expect([proxy().confirmations, job.outcome]).toEqual([0, "running"]);
  await observe({ c: FULL_SYNC });
  expect([proxy().confirmations, job.outcome]).toEqual([1, "done"]);
});

test("a raised write quorum proves nothing until it has the writes from before", async () => {
  await start("a");
  const formerQuorum = () => registry.state.masters.get(SET)?.formerQuorum;
  const at = (offset: number) => ({ position: `one:${offset}` });
  await observe({ a: at(100), b: at(100), c: FULL_SYNC });
  await resize("abc");
  await clock.until(() => proxy().confirmations === 1);
  const job = track(requireReady("b", TASK, partsOf("b")));
  await observe({ a: at(200), b: at(100), c: FULL_SYNC });
  expect([formerQuorum(), job.outcome]).toEqual([1, "running"]);
  await observe({ a: at(200), b: at(200), c: FULL_SYNC });
  expect([formerQuorum(), job.outcome]).toEqual([undefined, "done"]);
});

test("the first replicas of an idle Redis end the job only once they have a position", async () => {
  await start("a");
  const at = (offset: number) =>
    Object.fromEntries(["a", "b", "c"].map((node) => [node, { position: `one:${offset}` }]));
  await observe(at(0));
  await resize("abc");
  const job = track(requireReady("b", TASK, partsOf("b")));
  await observe(at(0), 9000);
  expect([proxy().confirmations, job.outcome]).toEqual([1, "running"]);
  await observe(at(14));
  expect(job.outcome).toBe("done");
});

test("replacing a replica does not lower the write quorum", async () => {
  await start("ab");
  reports = { c: FULL_SYNC };
  await resize("ac");
  await clock.advance(20_000);
  expect(proxy().confirmations).toBe(1);
});

test.each<[string, Partial<EngineReport> | null, string]>([
  ["leaves a replica that is loading", { history: [] }, "c"],
  ["leaves a replica that is about to restart", { isRestarting: true }, "c"],
  ["stays while the replica's agent restarts", null, "b"],
])("the read port %s", async (_, b, expected) => {
  await start();
  await observe({ b });
  expect(proxy().readsFrom).toBe(expected);
});

test("a replica that is always a moment behind stays ready", async () => {
  await start();
  for (let offset = 10; offset < 30; offset += 1)
    await observe({ a: { position: `h:${offset + 1}` }, b: { position: `h:${offset}` } }, 1000);
  expect(registry.state.masters.get(SET)?.readiness?.ready).toEqual(["b"]);
});

test("a rolling restart waits while another replica syncs", async () => {
  await start();
  await observe({ c: FULL_SYNC });
  const parts = partsOf("b");
  const job = track(runUpgradeTask(TASK, parts));
  await clock.advance(30_000);
  expect(parts.reinitializer.restart).not.toHaveBeenCalled();
  await observe({});
  expect([job.outcome, parts.reinitializer.restart.mock.calls.length]).toEqual(["done", 1]);
});

test.each([
  ["hands over the role of a primary that missed status reports", 3000, "b", 0],
  ["restarts a primary that stays unresponsive", 30_000, "a", 1],
])("a rolling restart %s", async (_, silentMs, primary, restarts) => {
  await start();
  const endsMs = clock.monotonicMs() + silentMs;
  const parts = {
    ...partsOf("a"),
    report: async () => (clock.monotonicMs() < endsMs ? null : reportOf("a")),
  };
  track(runUpgradeTask({ ...TASK, params: { ...TASK.params, node: "a", to: ["b"] } }, parts));
  await clock.advance(15_000);
  expect(registry.state.masters.get(SET)?.node).toBe(primary);
  expect(parts.reinitializer.restart).toHaveBeenCalledTimes(restarts);
});

test("a rolling restart leaves a PostgreSQL running whose major version is no longer installed", async () => {
  await start();
  const parts = { ...partsOf("b"), kind: "postgres" as const, installed: async () => null };
  const job = track(runUpgradeTask(TASK, parts));
  await clock.advance(15_000);
  expect(job.outcome).toMatch("no longer installed");
  expect(parts.reinitializer.restart).not.toHaveBeenCalled();
});

test.each([
  ["leaves a replica alone that runs the installed files", [], 0],
  ["restarts a replica whose files were replaced under the same version", ["libssl.so.3"], 1],
])("an upgrade %s", async (_, files, restarts) => {
  await start();
  const parts = { ...partsOf("b"), replacedFiles: async () => files };
  const job = track(runUpgradeTask({ ...TASK, params: { ...TASK.params, restart: false } }, parts));
  await clock.advance(15_000);
  expect([job.outcome, parts.reinitializer.restart.mock.calls.length]).toEqual(["done", restarts]);
});

test("a rolling restart refuses to stop writes unannounced", async () => {
  await start();
  await observe({ c: null });
  const job = track(runUpgradeTask(TASK, partsOf("b")));
  await clock.advance(15_000);
  expect(job.outcome).toMatch(/writes would stop, because the replica on tnt3\S* is not responding/);
});

test.each([
  ["is refused while another replica is older", { b: NEWER }, "8.8.0", null],
  ["is refused while the primary's host has only the older version", { b: NEWER, c: NEWER }, "7.0.15", null],
  ["ends a rolling upgrade", { b: NEWER, c: NEWER }, "8.8.0", "b"],
])("a switchover to a newer Redis %s", async (_, newer, installed, primary) => {
  await start();
  await observe(newer);
  const job = track(
    switchOver({ replicaset: SET, node: "a", to: ["b"] }, TASK.signal, partsOf("a", installed)),
  );
  await clock.advance(15_000);
  expect(registry.state.masters.get(SET)?.node).toBe(primary ?? "a");
  expect(job.outcome).toMatch(
    primary === null ? "runs Redis 8.8, whose data a replica with Redis 7.0" : "running",
  );
});

test("a newer primary hands its role to an older replica that has caught up", async () => {
  await start();
  await observe({ a: NEWER, b: NEWER });
  expect(registry.state.masters.get(SET)?.node).toBe("c");
});
