import { readFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, onTestFinished, test } from "vitest";

import { FakeDriver, type FakeRuns } from "#agent/instances/drivers/fake-driver.ts";
import { InstanceReconciler } from "#agent/instances/instance-reconciler.ts";
import { InstanceLeases } from "#agent/instances/leases.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { needsFence } from "#shared/registry/queries/fencing.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Instance, InstanceNic } from "#shared/registry/records/instance.ts";
import { withDesiredState } from "#shared/registry/reducers/desired-state-updates.ts";
import { DISKLESS_STUBS } from "#test/support/fakes/diskless-stubs.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { forAllKinds } from "#test/support/instances/instance-builders.ts";
import { withScalingGroup } from "#test/support/instances/scaling-group.ts";

// The real reconciler and leases of one instance in a reconciled group of two.

const self = "peer-2";

function groupMember() {
  const registry = new LocalRegistry();
  const state = Object.assign(registry.state, withScalingGroup("none").state);
  const scripted = state.scalingGroups.get("farm") as ScalingGroup;
  const resize = (desired: number) =>
    state.scalingGroups.set("farm", { ...withDesiredState(scripted, { isStable: true }), desired });
  resize(2);
  state.profiles.clear();
  const [uuid = ""] = state.instances.keys();
  return { registry, state, scripted, resize, uuid, instance: () => state.instances.get(uuid) as Instance };
}

async function runningMember(changes: Partial<Instance> = {}) {
  const member = groupMember();
  const { registry, state, uuid, instance } = member;
  state.instances.set(uuid, { ...instance(), ...changes });
  const directory = await mkdtemp(join(tmpdir(), "muster-fencing-"));
  const runs: FakeRuns = new Map();
  const deps = { registry, clock: new SystemClock(), log: new RecordingLog() };
  const renew = async () => registry.readBarrier({ timeoutMs: 1000 }).then(() => 19_000);
  const leases = new InstanceLeases(
    {
      ...deps,
      uptimeMs: () => 0,
      leaseManager: { renew, nextRenewalInMs: () => 4000 },
      supervisor: { run: () => undefined, end: async () => undefined, pidOf: () => 1 },
      startUnitFence: async () => undefined,
      onExpiring: () => undefined,
    },
    { self, directory },
  );
  const drivers = forAllKinds(new FakeDriver(runs));
  const handlers = { onChange: () => undefined, onGone: () => undefined };
  const reconciler = new InstanceReconciler(
    { ...deps, ...DISKLESS_STUBS, ...handlers, self, drivers, leases },
    uuid,
  );
  onTestFinished(async () => {
    await reconciler[Symbol.asyncDispose]();
    await rm(directory, { recursive: true });
  });
  reconciler.start();
  const settled = () => reconciler.settled(new AbortController().signal);
  expect(await settled()).toBe("up");
  const fence = () => ({
    hasLease: leases.has(uuid) && readFileSync(join(directory, "leases"), "utf8").includes(uuid),
    isExempt: leases.isExempt(uuid),
    isRecordedUnfenced: instance().unfencedAt !== undefined,
  });
  return { ...member, runs, leases, reconciler, settled, fence };
}

const FENCED = { hasLease: true, isExempt: false, isRecordedUnfenced: false };
const UNFENCED = { hasLease: false, isExempt: true, isRecordedUnfenced: true };

test.each<[Partial<Instance>, boolean]>([
  [{}, false],
  [{ diskTemplate: "file" }, false],
  [{ nics: [{ ip: null } as InstanceNic] }, false],
  [{ nics: [{ ip: "10.0.0.5" } as InstanceNic] }, true],
  [{ diskTemplate: "sharedfile" }, true],
  [{ diskTemplate: "drbd" }, true],
  [{ migration: { to: "peer-1", index: 1 } }, true],
])("a member with %o needs a fence: %s", (changes, expected) => {
  const { state, instance } = groupMember();
  expect(needsFence(state, { ...instance(), ...changes })).toBe(expected);
});

test("a Senlin cluster's instance and a standalone one need a fence", () => {
  const { state, scripted, instance } = groupMember();
  state.scalingGroups.set("farm", scripted);
  expect(needsFence(state, instance())).toBe(true);
  state.groupNodes.clear();
  expect(needsFence(state, instance())).toBe(true);
});

test("a running member gains and loses its lease with its group's size, without a restart", async () => {
  const { resize, runs, uuid, settled, fence } = await runningMember();
  const run = runs.get(uuid);
  expect(fence()).toEqual(UNFENCED);
  for (const [size, expected] of [
    [1, FENCED],
    [2, UNFENCED],
  ] as const) {
    resize(size);
    await settled();
    expect(fence()).toEqual(expected);
  }
  expect(runs.get(uuid)).toBe(run);
});

test.each(["diskless", "file"] as const)("a %s member restarts without a quorum", async (diskTemplate) => {
  const { registry, runs, settled } = await runningMember({ diskTemplate });
  registry.quorum = false;
  runs.clear();
  expect(await settled()).toBe("up");
});

test("without a quorum, a member stays unfenced, and the registry keeps saying so", async () => {
  const { registry, resize, settled, fence } = await runningMember();
  registry.quorum = false;
  resize(1);
  await expect(settled()).rejects.toThrow();
  expect(fence()).toEqual(UNFENCED);
});

test("a stale registry does not lift a fence", async () => {
  const { registry, state, uuid, instance, resize, runs, reconciler, settled, fence } = await runningMember();
  const stale = instance();
  resize(1);
  await settled();
  registry.quorum = false;
  resize(2);
  state.instances.set(uuid, stale);
  runs.clear();
  reconciler.wake();
  await expect
    .poll(() => reconciler.report)
    .toMatchObject({ state: "starting", why: expect.stringMatching(/./) });
  expect([runs.size, fence().hasLease]).toEqual([0, true]);
});

test("a delayed confirmation of a fence does not undo a later exemption", async () => {
  const { registry, uuid, instance, resize, settled, fence } = await runningMember();
  const since = instance().unfencedAt ?? 0;
  for (const size of [1, 2]) {
    resize(size);
    await settled();
  }
  await registry.submit({ type: "instance.fence", uuid, since }, { by: "agent" });
  expect(fence()).toEqual(UNFENCED);
});

test("a member's exemption ends when its host releases it", async () => {
  const { registry, uuid, instance, settled, fence } = await runningMember();
  await registry.submit({ type: "instance.release", uuid, next: "peer-1" }, { by: "agent" });
  await settled();
  expect([instance().host, fence()]).toEqual(["peer-1", { ...FENCED, hasLease: false }]);
});
