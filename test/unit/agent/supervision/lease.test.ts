import { beforeEach, expect, test } from "vitest";

import { LEASE_BEAT_MS, LeaseOffice } from "#agent/supervision/lease.ts";
import { Rounds } from "#agent/supervision/rounds.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { FakeClock } from "#test/support/fake-clock.ts";
import { LocalRegistry } from "#test/support/local-registry.ts";

let clock: FakeClock;
let registry: LocalRegistry;
/** Simulated latency of the registry's read barrier. */
let takesMs: number;
let questions: number;
let quarantined: boolean;
let office: LeaseOffice;

beforeEach(() => {
  clock = new FakeClock();
  registry = new LocalRegistry();
  takesMs = 0;
  questions = 0;
  quarantined = false;
  office = new LeaseOffice({
    registry: {
      get state() {
        return registry.state;
      },
      readBarrier: async (options) => {
        questions += 1;
        if (takesMs > 0) await clock.sleep(takesMs);
        return registry.readBarrier(options);
      },
      status: () => ({ ...registry.status(), quarantined }),
    },
    uptimeMs: () => clock.monotonicMs(),
  });
});

test("a lease runs from the quorum request, not from the response", async () => {
  takesMs = 2000;
  await clock.advance(500);
  const asked = office.renew();
  await clock.advance(2000);
  const untilMs = await asked;
  expect(untilMs).toBeGreaterThan(2500);
  expect(untilMs).toBeLessThan(500 + ENGINE_LEASE_MS);
});

test("near-simultaneous renewals share one read barrier, even a completed one", async () => {
  takesMs = 10;
  const first = office.renew();
  await clock.advance(5);
  const second = office.renew();
  await clock.advance(15);
  const third = office.renew(ENGINE_LEASE_MS + 1000);
  expect(await second).toBe(await first);
  expect(await third).toBe((await first) + 1000);
  expect(questions).toBe(1);
});

test("a slow read barrier does not delay later renewals", async () => {
  takesMs = 2000;
  const late = office.renew();
  await clock.advance(100);
  takesMs = 0;
  const next = await office.renew();
  expect(questions).toBe(2);
  await clock.advance(2000);
  expect(await late).toBe(next - 100);
});

test("does not reuse a read barrier from before a snapshot install", async () => {
  await office.renew();
  registry = new LocalRegistry();
  await office.renew();
  expect(questions).toBe(2);
});

test("renewal fails without quorum, and the next one retries", async () => {
  registry.quorum = false;
  await expect(office.renew()).rejects.toThrow("majority");
  registry.quorum = true;
  await expect(office.renew()).resolves.toBeGreaterThan(0);
});

test("renewal fails in quarantine despite a recent read barrier", async () => {
  await office.renew();
  quarantined = true;
  await expect(office.renew()).rejects.toThrow("damaged");
});

test("all lease holders share one read barrier per interval, whenever they started", async () => {
  takesMs = 3;
  await using stack = new AsyncDisposableStack();
  for (let i = 0; i < 10; i += 1) {
    const everyMs = i === 0 ? 8 * LEASE_BEAT_MS : LEASE_BEAT_MS;
    const round = async (): Promise<number> => {
      const fromMs = clock.monotonicMs();
      await office.renew();
      await clock.sleep(i); // Each lease holder takes a different time to do its work.
      return office.restMs(fromMs, everyMs);
    };
    stack.use(new Rounds({ clock }, round)).start();
    await clock.advance(70);
  }
  await clock.advance(LEASE_BEAT_MS);
  questions = 0;
  await clock.advance(20 * LEASE_BEAT_MS);
  expect(questions).toBe(20);
  const ended = stack.disposeAsync();
  await clock.advance(100);
  await ended;
});

test.each([
  ["at a beat", 1000, 1500],
  ["between two, as it was woken", 1300, 1500],
  ["a little too early", 990, 1500],
  ["so long ago that it has missed one", 400, 1000],
])("aligns the next renewal to the interval when the last one started %s", async (_when, fromMs, nextMs) => {
  await clock.advance(1000);
  expect(1000 + office.restMs(fromMs)).toBe(nextMs);
});
