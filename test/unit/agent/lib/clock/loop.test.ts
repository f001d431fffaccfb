import { beforeEach, expect, test } from "vitest";

import { Loop } from "#agent/lib/clock/loop.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

let clock: FakeClock;
/** The start time of each run. */
let starts: number[];
let errors: unknown[];

beforeEach(() => {
  [clock, starts, errors] = [new FakeClock(), [], []];
});

function loopOf(
  work: (signal: AbortSignal) => Promise<number | void>,
  timing: { readonly everyMs?: number; readonly retryMs?: number } = {},
): Loop {
  const counted: typeof work = (signal) => {
    starts.push(clock.monotonicMs());
    return work(signal);
  };
  return new Loop({ clock }, counted, { ...timing, onError: (error) => errors.push(error) });
}

test("ticks during a run are skipped, and are not made up for", async () => {
  using _loop = loopOf(() => clock.sleep(starts.length === 1 ? 350 : 10), { everyMs: 100 }).start();
  await clock.advance(700);
  expect(starts).toEqual([100, 500, 600, 700]);
});

test("a loop that hangs delays no other loop", async () => {
  let runs = 0;
  using _hanging = loopOf(() => new Promise(() => {}), { everyMs: 100 }).start();
  using _other = new Loop({ clock }, async () => void (runs += 1), {
    everyMs: 100,
    onError: () => {},
  }).start();
  await clock.advance(1000);
  expect([starts.length, runs]).toEqual([1, 10]);
});

test.each([
  [{}, [0, 260, 520]],
  [{ everyMs: 100 }, [100, 400, 700]],
])("with %j, a returned delay counts from the end of the run", async (timing, expected) => {
  using _loop = loopOf(() => clock.sleep(10).then(() => 250), timing).start();
  await clock.advance(700);
  expect(starts).toEqual(expected);
});

test("wakes are merged into one run, which follows the caller and the current run", async () => {
  using loop = loopOf(() => clock.sleep(10).then(() => 1000));
  loop.wake();
  await clock.advance(5);
  loop.start().start();
  loop.wake();
  loop.wake();
  await clock.advance(100);
  loop.wake();
  loop.wake();
  expect(starts).toEqual([5, 15]);
  await clock.advance(0);
  await clock.advance(1500);
  expect(starts).toEqual([5, 15, 105, 1115]);
});

test("work that ticks its own loop does not overlap itself", async () => {
  const loop: Loop = loopOf(async () => loop.tick());
  loop.tick();
  await clock.advance(5000);
  expect(starts).toEqual([0]);
});

test.each([
  [{ everyMs: 100 }, [100, 200, 300]],
  [{ retryMs: 150 }, [0, 150, 300]],
])("with %j, a failure is reported and the loop continues", async (timing, expected) => {
  const failure = new Error("failed");
  using _loop = loopOf(() => {
    if (starts.length === 1) throw failure;
    return Promise.reject(failure);
  }, timing).start();
  await clock.advance(300);
  expect([starts, errors]).toEqual([expected, [failure, failure, failure]]);
});

test.each([{}, { everyMs: 100 }])("with %j, disposal aborts the run and waits for it", async (timing) => {
  const windDown = (reason: Error) => clock.sleep(50).then(() => Promise.reject(reason));
  const loop = loopOf((signal) => clock.sleep(1000, signal).catch(windDown), timing).start();
  await clock.advance(100);
  loop.wake();
  const stopped = loop[Symbol.asyncDispose]().then(() => clock.monotonicMs());
  await clock.advance(0);
  await clock.advance(5000);
  loop.start().tick();
  expect([await stopped, starts.length, errors, clock.timers]).toEqual([150, 1, [], 0]);
});

test("disposal between runs leaves no timer", async () => {
  const loop = loopOf(async () => 1000).start();
  await clock.advance(10);
  loop[Symbol.dispose]();
  expect(clock.timers).toBe(0);
});
