import { beforeEach, expect, test } from "vitest";

import { QueuedLoginThrottle } from "#agent/credentials/login-throttle.ts";
import { isKind } from "#shared/errors/app-error.ts";
import { FAILED_LOGIN_SOURCES_MAX, QUEUED_LOGINS_MAX } from "#shared/lib/limits.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

const EVERY_MS = 1000;

let clock: FakeClock;
let throttle: QueuedLoginThrottle;
/** Callers whose credentials were checked, in order. */
let checked: string[];

beforeEach(() => {
  clock = new FakeClock();
  throttle = new QueuedLoginThrottle({ clock }, { penaltyMs: EVERY_MS });
  checked = [];
});

/** Attempts a login with an allowance of two unthrottled failures. Returns false on `too_many_attempts`. */
async function attemptLogin(name: string, right = false): Promise<boolean> {
  const check = async () => {
    checked.push(name);
    return right;
  };
  try {
    await throttle.attempt([{ name, free: 2 }], check, (found) => !found);
    return true;
  } catch (error) {
    if (isKind(error, "too_many_attempts")) return false;
    throw error;
  }
}

test("allows one failed attempt per interval once the allowance is used up", async () => {
  const attempts = Array.from({ length: 5 }, () => attemptLogin("a"));
  await clock.advance(0);
  expect(checked).toHaveLength(3);
  await clock.advance(EVERY_MS - 1);
  expect(checked).toHaveLength(3);
  await clock.advance(1);
  expect(checked).toHaveLength(4);
  await clock.advance(EVERY_MS);
  expect(await Promise.all(attempts)).toEqual(Array(5).fill(true));
});

test("runs one check at a time, starting with the caller with the fewest attempts", async () => {
  const held = Promise.withResolvers<void>();
  const check = async () => held.promise;
  void throttle.attempt([{ name: "b", free: 2 }], check, () => false);
  const attempts = Array.from({ length: 2 }, () => attemptLogin("a"));
  const one = attemptLogin("c", true);
  await clock.advance(0);
  expect(checked).toEqual([]);
  held.resolve();
  await Promise.all([...attempts, one]);
  expect(checked).toEqual(["c", "a", "a"]);
});

test("throttled callers do not delay others", async () => {
  for (let i = 0; i < 3; i += 1) await attemptLogin("a");
  const slow = attemptLogin("a");
  expect(await attemptLogin("b")).toBe(true);
  expect(checked).toEqual(["a", "a", "a", "b"]);
  await clock.advance(EVERY_MS);
  await slow;
});

test("successful logins add no delay and are not counted", async () => {
  for (let i = 0; i < 3; i += 1) await attemptLogin("a");
  const right = Array.from({ length: 20 }, () => attemptLogin("a", true));
  await clock.advance(EVERY_MS);
  expect(await Promise.all(right)).toEqual(Array(20).fill(true));
});

test("a successful login does not extend the expiry of earlier failures", async () => {
  await attemptLogin("a");
  await attemptLogin("a");
  await clock.advance(14 * 60_000);
  await attemptLogin("a", true);
  await clock.advance(60_000);
  await Promise.all([attemptLogin("a"), attemptLogin("a")]);
  expect(checked).toHaveLength(5);
});

test("orders by fewest failures, then by latest arrival", async () => {
  for (let i = 0; i < 3; i += 1) await attemptLogin("a");
  for (let i = 0; i < 2; i += 1) await attemptLogin("b");
  checked = [];
  const all = [attemptLogin("a"), attemptLogin("b"), attemptLogin("a", true)];
  await clock.advance(3 * EVERY_MS);
  await Promise.all(all);
  expect(checked).toEqual(["b", "a", "a"]);
});

test("a check that throws is not a failed attempt", async () => {
  const broken = () => Promise.reject(new Error("no disk"));
  for (let i = 0; i < 5; i += 1) {
    await expect(throttle.attempt([{ name: "a", free: 2 }], broken, () => true)).rejects.toThrow("no disk");
  }
  await attemptLogin("a");
  expect(checked).toHaveLength(1);
});

test("evicts the lowest-priority attempt from a full queue and times out waiters", async () => {
  for (let i = 0; i < 3; i += 1) await attemptLogin("a");
  const waiting = Array.from({ length: QUEUED_LOGINS_MAX }, () => attemptLogin("a"));
  const one = attemptLogin("a", true);
  expect(await waiting[0]).toBe(false);
  await clock.advance(EVERY_MS);
  expect(await one).toBe(true);
  await clock.advance(60_000);
  const responses = await Promise.all(waiting);
  expect(responses.filter((wasChecked) => wasChecked).length).toBeLessThan(32);
  expect(clock.timers).toBe(0);
});

test("evicts the least recent caller when the tracking table is full", async () => {
  for (let i = 0; i < 3; i += 1) await attemptLogin("a");
  for (let i = 0; i < FAILED_LOGIN_SOURCES_MAX; i += 1) await attemptLogin(`other-${i}`);
  checked = [];
  await attemptLogin("a");
  expect(checked).toEqual(["a"]);
});
