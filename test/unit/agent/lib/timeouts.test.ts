import { getEventListeners } from "node:events";

import { expect, test, vi } from "vitest";

import { excludingCpuWait, raceAbort, raceTimeout, startTimer } from "#agent/lib/timeouts.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

const hang = (_signal?: AbortSignal) => new Promise<never>(() => undefined);

test("raceTimeout returns a timely result and cancels its timer", async () => {
  const clock = new FakeClock();
  const onTimeout = vi.fn();
  expect(await raceTimeout(clock, 100, Promise.resolve("done"), onTimeout)).toBe("done");
  await clock.advance(100);
  expect(onTimeout).not.toHaveBeenCalled();
});

test("raceTimeout returns the fallback and aborts the work at the deadline", async () => {
  const clock = new FakeClock();
  const work = vi.fn(hang);
  const result = raceTimeout(clock, 100, work, () => "late");
  await clock.advance(99);
  expect(work.mock.lastCall?.[0]?.aborted).toBe(false);
  await clock.advance(1);
  expect(await result).toBe("late");
  expect(work.mock.lastCall?.[0]?.aborted).toBe(true);
});

test("both races reject with the reason of an aborted signal", async () => {
  const signal = AbortSignal.abort(new Error("stopped"));
  await expect(raceTimeout(new FakeClock(), 100, hang, undefined, signal)).rejects.toThrow("stopped");
  await expect(raceAbort(hang(), signal)).rejects.toThrow("stopped");
});

test("raceAbort leaves no listener on the signal", async () => {
  const { signal } = new AbortController();
  expect(await raceAbort(Promise.resolve("done"), signal)).toBe("done");
  expect(getEventListeners(signal, "abort")).toEqual([]);
});

test("a timer fires unless it is disposed", async () => {
  const clock = new FakeClock();
  const fired: string[] = [];
  startTimer(clock, 100, () => fired.push("kept"));
  startTimer(clock, 100, () => fired.push("disposed"))[Symbol.dispose]();
  await clock.advance(100);
  expect(fired).toEqual(["kept"]);
});

test("time spent waiting for a CPU can be excluded from a timeout", async () => {
  let [waitedMs, hasFired] = [0, false];
  const starved = Object.assign(new FakeClock(), { cpuWaitMs: () => waitedMs });
  using _timer = startTimer(excludingCpuWait(starved), 1000, () => (hasFired = true));
  waitedMs = 900;
  await starved.advance(1899);
  expect(hasFired).toBe(false);
  await starved.advance(1);
  expect(hasFired).toBe(true);
});
