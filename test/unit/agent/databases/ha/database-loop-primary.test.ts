import { afterEach, beforeEach, expect, test } from "vitest";

import type { Activity } from "#agent/host/supervision/process-identity.ts";
import { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import type { DatabaseLoop } from "#agent/databases/ha/database-loop.ts";
import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import { STABLE_MS, STARVED_MS_MAX } from "#shared/databases/ha/timing.ts";
import { isBusy } from "#shared/databases/ha/step-primary.ts";
import { ENGINE_RESTART_GRACE_MS, ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { assignmentOf } from "#shared/databases/ha/desired-replication-role.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeEngine, FakeEngines, type FakeInstance } from "#test/support/fakes/fake-database-engine.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { FakeLocalState, startLoop } from "#test/support/fakes/database-loop-fixture.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

let clock: FakeClock;
let registry: LocalRegistry;
let instance: FakeInstance;
let localState: FakeLocalState;
let loop: DatabaseLoop;
let self: string;
let fenced: number;
let hasEnded: boolean;
/** Replica that can be promoted, if any. */
let candidate: string | null;
/** Whether the stopping agent is about to restart. */
let isRestarting: boolean;
let isProcessActive: boolean;
/** Why the database rejects writes, if it does. */
let refuses: string | null;
let isMemoryFull: boolean;
let isBound: boolean;
let isStuck: boolean;
/** How long a lease takes to reach the database. */
let leaseDelayMs: number;
const BUSY_TIMEOUT_MS = 30_000;
/** Hook that lets a test change the registry during a lease renewal. */
let beforeRenew: (() => Promise<void>) | null;

/** What the kernel reports about the process at a given time. */
let activity: ((nowMs: number) => Partial<Activity>) | undefined;
let afterSample: (() => Promise<void>) | undefined;
beforeEach(() => void (activity = afterSample = undefined));

/** Starts an agent for node `a`. Any previous agent must have stopped. */
async function startAgent(): Promise<void> {
  const uptimeMs = () => clock.monotonicMs();
  const leaseManager = new LeaseManager({ registry, uptimeMs });
  const report = async () => ({
    ...(await new FakeEngine(instance).report()),
    position: `{"1":${instance.writes + 1}}`,
  });
  let cpuTicks = 0;
  loop = startLoop({
    registry,
    self,
    clock,
    leaseManager: {
      renew: async (leaseMs) => {
        await beforeRenew?.();
        return leaseManager.renew(leaseMs);
      },
      nextRenewalInMs: (fromMs) => leaseManager.nextRenewalInMs(fromMs),
    },
    engine: Object.assign(new FakeEngine(instance), {
      renewLease: async (lease: Lease) => {
        if (leaseDelayMs > 0) await clock.sleep(leaseDelayMs);
        return new FakeEngine(instance).renewLease(lease);
      },
      report: async () => ({
        ...(await report()),
        ...(refuses !== null && { refuses }),
        ...(isMemoryFull && { isMemoryFull: true as const }),
        ...(isStuck && { stuck: true as const }),
      }),
    }),
    localState,
    supervisor: {
      hasEnded: async () => {
        await afterSample?.();
        return hasEnded;
      },
      activityOf: async () => ({
        cpuTicks: (cpuTicks += Number(isProcessActive)),
        isWaiting: false,
        isRunnable: false,
        runMs: 0,
        waitMs: 0,
        ...activity?.(clock.monotonicMs()),
      }),
      kill: async () => {
        fenced += 1;
        instance.stop();
      },
    },
    hasGrantedFailsafeLease: () => isBound,
    reportOf: async (node) => (node === candidate ? { ...(await report()), takesWrites: false } : null),
    willRestart: async () => isRestarting,
    busyTimeoutMs: () => BUSY_TIMEOUT_MS,
  });
  await clock.advance(0);
}

beforeEach(async () => {
  clock = new FakeClock();
  registry = new LocalRegistry({ clock });
  registry.replace(withReplicaSet(["a", "b"]).state);
  instance = new FakeEngines(() => clock.monotonicMs()).start("a");
  const engine = new FakeEngine(instance);
  const desired = assignmentOf(registry.state, "a")?.desiredState("a");
  if (desired) await engine.configure(desired);
  await engine.fenceWrites();
  localState = new FakeLocalState({ follows: { replicaset: SET, master: "a" } });
  self = "peer-1";
  fenced = 0;
  hasEnded = false;
  candidate = null;
  isRestarting = false;
  isProcessActive = false;
  isBound = false;
  isStuck = false;
  leaseDelayMs = 0;
  refuses = null;
  isMemoryFull = false;
  beforeRenew = null;
  await startAgent();
});
afterEach(async () => {
  const ended = loop[Symbol.asyncDispose]();
  await clock.advance(1000);
  await ended;
});

async function submit(command: Command): Promise<void> {
  const { result } = await registry.submit(command, { by: "test" });
  expect(result).toMatchObject({ ok: true });
}
const setVersion = { replicaset: SET, version: 1 };
const grant = async (node: string, position: string | null = null) => {
  const term = registry.state.masters.get(SET)?.term ?? 0;
  await submit({ type: "master.grant", replicaset: SET, term, node, position, version: 1 });
  await clock.advance(0);
};
const release = async (next: string | null) => {
  const term = registry.state.masters.get(SET)?.term ?? 0;
  await submit({ type: "master.release", replicaset: SET, term, next, version: 1 });
};
/** Makes `a` the primary after `b` steps down at `position`. */
const takeOverAt = async (position: string) => {
  await grant("b");
  await release("a");
  const term = registry.state.masters.get(SET)?.term ?? 0;
  await submit({ type: "master.released", replicaset: SET, term, position });
  await clock.advance(0);
};
const primary = () => registry.state.masters.get(SET);

test("accepts writes only as primary and while a quorum renews its lease", async () => {
  await clock.advance(5000);
  expect(instance.takesWrites).toBe(false);
  await grant("a");
  await clock.advance(10_000);
  expect(instance.takesWrites).toBe(true);
  registry.quorum = false;
  await clock.advance(ENGINE_LEASE_MS);
  expect(instance.takesWrites).toBe(false);
  registry.quorum = true;
  await clock.advance(500);
  expect(instance.takesWrites).toBe(true);
  expect(primary()).toMatchObject({ node: "a" });
});

test("does not extend the lease if the primary changed during renewal", async () => {
  await grant("a");
  await clock.advance(500);
  const before = instance.lease;
  beforeRenew = async () => {
    beforeRenew = null;
    const state = withReplicaSet(["a", "b"]).state;
    const free = { former: "a", next: null, released: false, position: null };
    state.masters.set(SET, { ...setVersion, ...free, term: 99, node: "b", host: "peer-2" });
    registry.replace(state);
  };
  await clock.advance(1500);
  expect(beforeRenew).toBeNull();
  expect(instance.lease).toEqual(before);
});

test("a lease never extends beyond `ENGINE_LEASE_MS`", async () => {
  await grant("a");
  await clock.advance(1000);
  const { untilMs = 0 } = instance.lease ?? {};
  expect(untilMs).toBeLessThanOrEqual(clock.monotonicMs() + ENGINE_LEASE_MS);
});

test("on release, becomes read-only and reports its position before the next primary is named", async () => {
  await grant("a");
  await clock.advance(500);
  instance.write("k", "v");
  await release("b");
  expect(primary()).toMatchObject({ node: null, next: "b" });
  await clock.advance(100);
  expect(instance.takesWrites).toBe(false);
  expect(primary()).toMatchObject({ node: "b", former: "a", position: "1" });
});

test("steps down with the same target position if it cannot catch up", async () => {
  await takeOverAt("3");
  await clock.advance(2000);
  expect(instance.takesWrites).toBe(false);
  expect(primary()).toMatchObject({ node: "a" });
  await clock.advance(10_000);
  expect(instance.takesWrites).toBe(false);
  expect(primary()).toMatchObject({ node: null, released: true, position: "3" });
});

test.each([
  [false, "a"],
  [true, null],
])("a long lease extends the time for a promotion, unless the replica is stuck: %s", async (stuck, node) => {
  [isStuck, leaseDelayMs] = [stuck, 200];
  await takeOverAt("3");
  await clock.advance(20_000);
  expect(primary()?.node).toBe(node);
});

test("the time to initialize a new replica set does not count toward its promotion", async () => {
  await localState.change({ follows: null });
  isBound = true;
  await grant("a");
  await clock.advance(15_000);
  isBound = false;
  await clock.advance(60_000);
  expect([primary()?.node, instance.takesWrites]).toEqual(["a", true]);
});

test("passes on the target position if released before catching up", async () => {
  await takeOverAt("3");
  await clock.advance(1000);
  await release("b");
  await clock.advance(100);
  expect(primary()).toMatchObject({ node: "b", position: "3" });
});

test("accepts writes once caught up", async () => {
  await takeOverAt("3");
  await clock.advance(1000);
  instance.writes = 3;
  await clock.advance(500);
  expect(instance.takesWrites).toBe(true);
});

test("a restarted primary steps down, even if its agent also restarted", async () => {
  await grant("a");
  await clock.advance(500);
  await loop[Symbol.asyncDispose]();
  instance.restart();
  await startAgent();
  await clock.advance(100);
  expect(primary()).toMatchObject({ node: null, released: true, position: null });
  expect(instance.takesWrites).toBe(false);
});

test("a restarted agent continues the lease without interrupting writes", async () => {
  await grant("a");
  await clock.advance(450);
  await loop[Symbol.asyncDispose]();
  await clock.advance(1900);
  expect(instance.takesWrites).toBe(true);
  await startAgent();
  for (let ms = 0; ms < 5000; ms += 100) {
    await clock.advance(100);
    expect(instance.takesWrites).toBe(true);
  }
});

test("an unresponsive primary is fenced before it is released", async () => {
  await grant("a");
  await clock.advance(500);
  instance.stop();
  await clock.advance(800);
  expect(primary()).toMatchObject({ node: "a" });
  await clock.advance(1500);
  expect(fenced).toBe(1);
  expect(primary()).toMatchObject({ node: null, released: true, position: null });
});

test("a primary whose process exited steps down immediately", async () => {
  await grant("a");
  await clock.advance(500);
  instance.stop();
  hasEnded = true;
  loop.wake({ type: "exited" });
  await clock.advance(0);
  expect(fenced).toBe(0);
  expect(primary()).toMatchObject({ node: null, released: true, position: null });
});

test("a primary without replicas is promoted again after a restart", async () => {
  await submit({ type: "replicaset.update", uuid: SET, nodes: [{ uuid: "a", master: true }] });
  await submit({ type: "config.apply" });
  await grant("a", "0");
  await clock.advance(500);
  instance.write("k", "v");
  instance.stop();
  await clock.advance(3000);
  instance.restart();
  instance.writes = -1;
  await clock.advance(1000);
  expect(fenced).toBe(0);
  expect(instance.takesWrites).toBe(true);
});

test("a set's first primary never steps down unprompted, and releasing it early leaves `begun` unset", async () => {
  localState.current = { ...localState.current, follows: null };
  // The rejected option keeps the database unconfigured.
  await submit({ type: "node.update", uuid: "a", cfg: { memory: -1 } });
  await submit({ type: "config.apply" });
  await grant("a");
  await clock.advance(60_000);
  expect(primary()).toMatchObject({ node: "a" });
  await release("b");
  await clock.advance(100);
  expect(primary()).not.toHaveProperty("begun");
});

test("sets `begun` before the first write; a primary that then loses its local state steps down", async () => {
  await grant("a");
  await clock.advance(500);
  expect(instance.takesWrites).toBe(true);
  expect(primary()).toMatchObject({ node: "a", begun: true });
  await loop[Symbol.asyncDispose]();
  localState = new FakeLocalState({ follows: { replicaset: SET, master: "a" } });
  instance.restart();
  await startAgent();
  await clock.advance(500);
  expect(primary()).toMatchObject({ node: null, released: true, position: null, begun: true });
});

test("a stopping agent leaves an extended lease that stays recorded until it expires", async () => {
  await grant("a");
  await clock.advance(500);
  await loop[Symbol.asyncDispose]();
  expect(primary()).toMatchObject({ leaseMs: ENGINE_RESTART_GRACE_MS });
  await clock.advance(ENGINE_RESTART_GRACE_MS - 500);
  expect(instance.takesWrites).toBe(true);
  await startAgent();
  await clock.advance(ENGINE_RESTART_GRACE_MS - 1000);
  expect(primary()).toMatchObject({ leaseMs: ENGINE_RESTART_GRACE_MS });
  await clock.advance(2000);
  expect(primary()).not.toHaveProperty("leaseMs");
  expect(instance.takesWrites).toBe(true);
});

test("a clone of the primary on another host neither accepts writes nor releases the role", async () => {
  await loop[Symbol.asyncDispose]();
  self = "peer-2";
  localState.current = { ...localState.current, promoted: { replicaset: SET, term: 1 } };
  await startAgent();
  await grant("a");
  await clock.advance(30_000);
  expect(instance.takesWrites).toBe(false);
  await release("b");
  await clock.advance(5000);
  expect(primary()).toMatchObject({ node: null, former: "a", released: false });
});

test("a stopping agent first switches over without data loss", async () => {
  await grant("a");
  await clock.advance(500);
  instance.write("k", "v");
  // The newest configuration version also names `a` as primary.
  await submit({ type: "config.apply" });
  candidate = "b";
  await loop[Symbol.asyncDispose]();
  expect(instance.takesWrites).toBe(false);
  expect(primary()).toMatchObject({ node: "b", former: "a", position: "1" });
  expect(primary()?.version, "what names it is no reason to come back").toBe(2);
});

test("a restarting agent does not switch over", async () => {
  await grant("a");
  await clock.advance(500);
  [candidate, isRestarting] = ["b", true];
  await loop[Symbol.asyncDispose]();
  expect(primary()).toMatchObject({ node: "a", leaseMs: ENGINE_RESTART_GRACE_MS });
  expect(instance.takesWrites).toBe(true);
});

test.each<[string, typeof activity]>([
  ["never gets a CPU", () => ({ isWaiting: true, isRunnable: true })],
  ["gets a CPU now and then", (nowMs) => ({ runMs: Math.floor(nowMs / 500) / 10, waitMs: nowMs * 0.9 })],
])("a silent primary that %s outlasts the busy timeout, but not forever", async (_how, starved) => {
  await grant("a");
  await clock.advance(500);
  instance.stop();
  activity = starved;
  await clock.advance(2 * BUSY_TIMEOUT_MS);
  expect([fenced, primary()?.node]).toEqual([0, "a"]);
  await clock.until(() => fenced > 0, STARVED_MS_MAX);
});

test("an idle primary that still wakes is not hung, although it uses no clock tick", async () => {
  await grant("a");
  await clock.advance(500);
  instance.stop();
  activity = (nowMs) => ({ runMs: Math.floor(nowMs / 100) / 10 });
  await clock.advance(10_000);
  expect([fenced, primary()?.node]).toEqual([0, "a"]);
});

test("the agent's stall after a sample does not count as the primary's idle time", async () => {
  await grant("a");
  await clock.advance(500);
  instance.stop();
  await clock.until(() => loop.state.silence !== null);
  // The next sample comes too soon to show progress.
  const resumesMs = clock.monotonicMs() + 2000;
  activity = (nowMs) => (nowMs < resumesMs ? {} : { cpuTicks: nowMs });
  afterSample = () => clock.sleep(Math.max(0, resumesMs - clock.monotonicMs()));
  await clock.advance(10_000);
  expect([fenced, primary()?.node]).toEqual([0, "a"]);
});

test("a busy primary keeps its role until the busy timeout", async () => {
  await grant("a");
  await clock.advance(500);
  instance.stop();
  isProcessActive = true;
  await clock.advance(BUSY_TIMEOUT_MS - 1000);
  expect(primary()).toMatchObject({ node: "a" });
  expect(isBusy(loop.state)).toBe(true);
  expect(loop.state.tenure?.error).toMatch(
    /^the primary is busy: its process is active but has not responded for \d+ s$/,
  );
  await clock.advance(2500);
  expect(fenced).toBe(1);
  expect(primary()).toMatchObject({ node: null, released: true });
  expect(isBusy(loop.state)).toBe(false);
});

test("a primary that rejects writes switches over once there is a candidate", async () => {
  await grant("a");
  await clock.advance(500);
  refuses = "its disk is full";
  await clock.advance(10_000);
  expect(primary()).toMatchObject({ node: "a" });
  expect(loop.state.tenure?.error).toBe("the primary refuses writes: its disk is full");
  candidate = "b";
  await clock.advance(4000);
  expect(primary()).toMatchObject({ node: "b", former: "a" });
});

test("a primary at its memory limit keeps its role, since a replica would be equally full", async () => {
  await grant("a");
  candidate = "b";
  [refuses, isMemoryFull] = ["OOM", true];
  await clock.advance(10_000);
  expect(primary()).toMatchObject({ node: "a" });
  expect(loop.state.tenure?.error).toBe("the primary refuses writes: OOM");
});

test("a primary that briefly rejected writes keeps its role", async () => {
  await grant("a");
  candidate = "b";
  refuses = "its disk is full";
  await clock.advance(1000);
  refuses = null;
  await clock.advance(10_000);
  expect(primary()).toMatchObject({ node: "a" });
  expect(loop.state.tenure?.error).toBeNull();
});

test("a new primary that waited long for its first lease is still promoted", async () => {
  beforeRenew = () => Promise.reject(new Error("no quorum"));
  await takeOverAt("0");
  await clock.advance(11_000);
  beforeRenew = null;
  await clock.advance(1000);
  expect(primary()).toMatchObject({ node: "a" });
  expect(instance.takesWrites).toBe(true);
});

test.each([
  ["one slow renewal", 500, false],
  ["a series of slow renewals", 4000, true],
])("whether a primary outlasts a missed lease after %s", async (_what, slowMs, isLong) => {
  await grant("a");
  leaseDelayMs = 300;
  await clock.advance(slowMs);
  leaseDelayMs = 0;
  await clock.advance(1000);
  registry.quorum = false;
  await clock.advance(2 * ENGINE_LEASE_MS);
  expect([instance.takesWrites, primary()?.leaseMs]).toEqual([
    isLong,
    isLong ? ENGINE_RESTART_GRACE_MS : undefined,
  ]);
});

test("the registry forgets a long lease only after the load has ended and that lease has expired", async () => {
  await grant("a");
  leaseDelayMs = 300;
  await clock.advance(4000);
  leaseDelayMs = 0;
  await clock.advance(STABLE_MS);
  expect(primary()?.leaseMs).toBe(ENGINE_RESTART_GRACE_MS);
  for (let left = 200; left > 0 && primary()?.leaseMs !== undefined; left -= 1) await clock.advance(100);
  registry.quorum = false;
  await clock.advance(ENGINE_LEASE_MS);
  expect([instance.takesWrites, primary()?.leaseMs]).toEqual([false, undefined]);
});
