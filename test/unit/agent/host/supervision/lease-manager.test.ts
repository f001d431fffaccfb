import { beforeEach, expect, test } from "vitest";

import { LEASE_TICK_MS, LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";

let clock: FakeClock;
let registry: LocalRegistry;
/** Simulated latency of the registry's read barrier. */
let barrierDelayMs: number;
let barrierCount: number;
let quarantined: boolean;
let manager: LeaseManager;

beforeEach(() => {
  clock = new FakeClock();
  registry = new LocalRegistry();
  barrierDelayMs = 0;
  barrierCount = 0;
  quarantined = false;
  manager = new LeaseManager({
    registry: {
      get state() {
        return registry.state;
      },
      readBarrier: async (options) => {
        barrierCount += 1;
        if (barrierDelayMs > 0) await clock.sleep(barrierDelayMs);
        return registry.readBarrier(options);
      },
      status: () => ({ ...registry.status(), quarantined }),
    },
    uptimeMs: () => clock.monotonicMs(),
  });
});

test("a lease runs from the quorum request, not from the response", async () => {
  barrierDelayMs = 2000;
  await clock.advance(500);
  const renewal = manager.renew();
  await clock.advance(2000);
  const untilMs = await renewal;
  expect(untilMs).toBeGreaterThan(2500);
  expect(untilMs).toBeLessThan(500 + ENGINE_LEASE_MS);
});

test("near-simultaneous renewals share one read barrier, even a completed one", async () => {
  barrierDelayMs = 10;
  const first = manager.renew();
  await clock.advance(5);
  const second = manager.renew();
  await clock.advance(15);
  const third = manager.renew(ENGINE_LEASE_MS + 1000);
  expect(await second).toBe(await first);
  expect(await third).toBe((await first) + 1000);
  expect(barrierCount).toBe(1);
});

test("a slow read barrier does not delay later renewals", async () => {
  barrierDelayMs = 2000;
  const late = manager.renew();
  await clock.advance(100);
  barrierDelayMs = 0;
  const next = await manager.renew();
  expect(barrierCount).toBe(2);
  await clock.advance(2000);
  expect(await late).toBe(next - 100);
});

test("does not reuse a read barrier from before a snapshot install", async () => {
  await manager.renew();
  registry = new LocalRegistry();
  await manager.renew();
  expect(barrierCount).toBe(2);
});

test("renewal fails without quorum, and the next one retries", async () => {
  registry.quorum = false;
  await expect(manager.renew()).rejects.toThrow("no quorum");
  registry.quorum = true;
  await expect(manager.renew()).resolves.toBeGreaterThan(0);
});

test("renewal fails in quarantine despite a recent read barrier", async () => {
  await manager.renew();
  quarantined = true;
  await expect(manager.renew()).rejects.toThrow("quarantined");
});

test("all lease holders share one read barrier per interval, whenever they started", async () => {
  barrierDelayMs = 3;
  await using stack = new AsyncDisposableStack();
  for (let i = 0; i < 10; i += 1) {
    const everyMs = i === 0 ? 8 * LEASE_TICK_MS : LEASE_TICK_MS;
    const iteration = async (): Promise<number> => {
      const fromMs = clock.monotonicMs();
      await manager.renew();
      await clock.sleep(i); // Each lease holder takes a different time to do its work.
      return manager.nextRenewalInMs(fromMs, everyMs);
    };
    stack
      .use(new Loop({ clock }, iteration, { onError: (error) => expect.unreachable(String(error)) }))
      .start();
    await clock.advance(70);
  }
  await clock.advance(LEASE_TICK_MS);
  barrierCount = 0;
  await clock.advance(20 * LEASE_TICK_MS);
  expect(barrierCount).toBe(20);
  const ended = stack.disposeAsync();
  await clock.advance(100);
  await ended;
});

test.each([
  ["on a tick", 1000, 1500],
  ["between ticks", 1300, 1500],
  ["a little too early", 990, 1500],
  ["so long ago that a tick was missed", 400, 1000],
])("aligns the next renewal to the interval when the last one started %s", async (_when, fromMs, nextMs) => {
  await clock.advance(1000);
  expect(1000 + manager.nextRenewalInMs(fromMs)).toBe(nextMs);
});
