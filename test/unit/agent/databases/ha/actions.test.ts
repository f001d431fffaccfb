import { setImmediate } from "node:timers/promises";

import { expect, test, vi } from "vitest";

import { EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { DatabaseActions } from "#agent/databases/ha/actions.ts";
import { ENGINE_FENCE_MS, ENGINE_LEASE_MS, ENGINE_RESTART_GRACE_MS } from "#shared/lib/limits.ts";
import { loopDeps } from "#test/support/fakes/database-loop-fixture.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

async function fencing(managed: boolean, agentAgeMs = 0, leftMs = 0) {
  const clock = new FakeClock();
  const kill = vi.fn<Supervisor["kill"]>(async () => undefined);
  const deps = loopDeps({ clock, registry: new LocalRegistry({ clock }) });
  const actions = new DatabaseActions({
    ...deps,
    setting: { ...deps.setting, managed },
    supervisor: { ...deps.supervisor, kill },
  });
  await clock.advance(agentAgeMs);
  const onFenced = vi.fn<() => void>();
  const done = actions
    .fence({ term: 1, isHung: true, leaseEndsMs: clock.monotonicMs() + leftMs - ENGINE_FENCE_MS })
    .then(onFenced);
  return { clock, kill, over: onFenced, done };
}

test("fences a managed database by killing it", async () => {
  const { kill, done } = await fencing(true);
  await done;
  expect(kill.mock.calls.map(([workDir]) => workDir)).toEqual(["/srv/shop"]);
});

test.each([
  { isRunnable: true, kills: 0 },
  { isRunnable: false, kills: 1 },
])("kills a database that ignores its fence only if it is idle: %j", async ({ isRunnable, kills }) => {
  const clock = new FakeClock();
  const kill = vi.fn<Supervisor["kill"]>(async () => undefined);
  const deps = loopDeps({ clock, registry: new LocalRegistry({ clock }) });
  vi.spyOn(deps.engine, "fenceWrites").mockRejectedValue(new EngineUnreachable("no response"));
  const activity = { cpuTicks: 0, isWaiting: isRunnable, isRunnable, runMs: 0, waitMs: 0 };
  const actions = new DatabaseActions({
    ...deps,
    setting: { ...deps.setting, managed: true },
    supervisor: { ...deps.supervisor, kill, activityOf: async () => activity },
  });
  const done = actions.fence({ term: 1, isHung: false, leaseEndsMs: 0 });
  await setImmediate();
  await clock.advance(ENGINE_RESTART_GRACE_MS);
  expect([await done, kill.mock.calls.length]).toEqual([null, kills]);
});

test.each([
  [ENGINE_LEASE_MS, ENGINE_RESTART_GRACE_MS, 0],
  [ENGINE_RESTART_GRACE_MS, 0, 0],
  [8000, ENGINE_RESTART_GRACE_MS, 8000],
])(
  "fences an unmanaged database by waiting %i ms if the agent started %i ms ago and %i ms of the lease are left",
  async (leaseMs, agentAgeMs, leftMs) => {
    const { clock, kill, over: onFenced } = await fencing(false, agentAgeMs, leftMs);
    await clock.advance(leaseMs - 1);
    expect(onFenced).not.toHaveBeenCalled();
    await clock.advance(1);
    expect(onFenced).toHaveBeenCalledOnce();
    expect(kill).not.toHaveBeenCalled();
  },
);
