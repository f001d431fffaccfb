import { beforeEach, expect, test } from "vitest";

import { GuessLine } from "#agent/credentials/guess-line.ts";
import { isKind } from "#shared/errors/app-error.ts";
import { GUESSERS_MAX, GUESSES_WAITING_MAX } from "#shared/lib/limits.ts";
import { FakeClock } from "#test/support/fake-clock.ts";

const EVERY_MS = 1000;

let clock: FakeClock;
let line: GuessLine;
/** Callers whose credentials were checked, in order. */
let judged: string[];

beforeEach(() => {
  clock = new FakeClock();
  line = new GuessLine({ clock }, { everyMs: EVERY_MS });
  judged = [];
});

/** Attempts a login with an allowance of two unthrottled failures. Returns false on `too_many_attempts`. */
async function guess(name: string, right = false): Promise<boolean> {
  const check = async () => {
    judged.push(name);
    return right;
  };
  try {
    await line.judge([{ name, free: 2 }], check, (found) => !found);
    return true;
  } catch (error) {
    if (isKind(error, "too_many_attempts")) return false;
    throw error;
  }
}

test("allows one failed attempt per interval once the allowance is used up", async () => {
  const guesses = Array.from({ length: 5 }, () => guess("a"));
  await clock.advance(0);
  expect(judged).toHaveLength(3);
  await clock.advance(EVERY_MS - 1);
  expect(judged).toHaveLength(3);
  await clock.advance(1);
  expect(judged).toHaveLength(4);
  await clock.advance(EVERY_MS);
  expect(await Promise.all(guesses)).toEqual(Array(5).fill(true));
});

test("runs one check at a time, starting with the caller with the fewest attempts", async () => {
  const held = Promise.withResolvers<void>();
  const check = async () => held.promise;
  void line.judge([{ name: "b", free: 2 }], check, () => false);
  const guesses = Array.from({ length: 2 }, () => guess("a"));
  const one = guess("c", true);
  await clock.advance(0);
  expect(judged).toEqual([]);
  held.resolve();
  await Promise.all([...guesses, one]);
  expect(judged).toEqual(["c", "a", "a"]);
});

test("throttled callers do not delay others", async () => {
  for (let i = 0; i < 3; i += 1) await guess("a");
  const slow = guess("a");
  expect(await guess("b")).toBe(true);
  expect(judged).toEqual(["a", "a", "a", "b"]);
  await clock.advance(EVERY_MS);
  await slow;
});

test("successful logins add no delay and are not counted", async () => {
  for (let i = 0; i < 3; i += 1) await guess("a");
  const right = Array.from({ length: 20 }, () => guess("a", true));
  await clock.advance(EVERY_MS);
  expect(await Promise.all(right)).toEqual(Array(20).fill(true));
});

test("a successful login does not extend the expiry of earlier failures", async () => {
  await guess("a");
  await guess("a");
  await clock.advance(14 * 60_000);
  await guess("a", true);
  await clock.advance(60_000);
  await Promise.all([guess("a"), guess("a")]);
  expect(judged).toHaveLength(5);
});

test("orders by fewest failures, then by latest arrival", async () => {
  for (let i = 0; i < 3; i += 1) await guess("a");
  for (let i = 0; i < 2; i += 1) await guess("b");
  judged = [];
  const all = [guess("a"), guess("b"), guess("a", true)];
  await clock.advance(3 * EVERY_MS);
  await Promise.all(all);
  expect(judged).toEqual(["b", "a", "a"]);
});

test("a check that throws is not a failed attempt", async () => {
  const broken = () => Promise.reject(new Error("no disk"));
  for (let i = 0; i < 5; i += 1) {
    await expect(line.judge([{ name: "a", free: 2 }], broken, () => true)).rejects.toThrow("no disk");
  }
  await guess("a");
  expect(judged).toHaveLength(1);
});

test("evicts the lowest-priority attempt from a full queue and times out waiters", async () => {
  for (let i = 0; i < 3; i += 1) await guess("a");
  const waiting = Array.from({ length: GUESSES_WAITING_MAX }, () => guess("a"));
  const one = guess("a", true);
  expect(await waiting[0]).toBe(false);
  await clock.advance(EVERY_MS);
  expect(await one).toBe(true);
  await clock.advance(60_000);
  const answers = await Promise.all(waiting);
  expect(answers.filter((answered) => answered).length).toBeLessThan(32);
  expect(clock.timers).toBe(0);
});

test("evicts the least recent caller when the tracking table is full", async () => {
  for (let i = 0; i < 3; i += 1) await guess("a");
  for (let i = 0; i < GUESSERS_MAX; i += 1) await guess(`other-${i}`);
  judged = [];
  await guess("a");
  expect(judged).toEqual(["a"]);
});
