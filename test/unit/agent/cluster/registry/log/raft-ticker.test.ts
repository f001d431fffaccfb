import { expect, test } from "vitest";

import type { Clock } from "#agent/ports/clock.ts";
import { RaftTicker } from "#agent/cluster/registry/log/raft-ticker.ts";
import { epochMs } from "#shared/lib/time.ts";

// Verifies that the Raft core's tick count follows elapsed time however rarely the agent wakes, with no burst after a
// stall. Uses a stub core and manually fired timers; idle-tick-skipping.test.ts covers the real core.

const TICK_MS = 100;

/** Creates a ticker with a stub Raft core that has work every `workAfter` ticks. */
function createFixture(workAfter: number, { leads = false } = {}) {
  const seen = { nowMs: 0, ticks: 0, wakes: 0, restsUntilMs: null as number | null };
  let fire: (lateMs: number) => void = () => undefined;
  const clock: Clock = {
    now: () => epochMs(seen.nowMs),
    monotonicMs: () => seen.nowMs,
    sleep: () => Promise.reject(new Error("it waits for beats only")),
    every: (_ms, callback) => {
      fire = callback;
      return {
        pause: (ms) => (seen.restsUntilMs = seen.nowMs + ms),
        resume: () => undefined,
        [Symbol.dispose]: () => undefined,
      };
    },
  };
  let done = 0;
  const ticker = new RaftTicker({
    core: {
      tick: () => (seen.ticks += 1),
      hasReady: () => seen.ticks - done >= workAfter,
      idleTicks: () => Math.max(0, workAfter - (seen.ticks - done) - 1),
    },
    clock,
    leads: () => leads,
    wake: () => {
      seen.wakes += 1;
      ticker.beginTurn();
    },
  });
  ticker.start(TICK_MS);
  return {
    seen,
    ticker,
    /** Fires the timer scheduled for `dueMs` with a delay of `lateMs`. */
    beatAt: (dueMs: number, lateMs = 0) => {
      seen.nowMs = dueMs + lateMs;
      fire(lateMs);
    },
    /** Marks the core's work as done and ends the loop iteration that the ticker started. */
    endTurn: () => {
      done = seen.ticks;
      ticker.endTurn(true);
    },
  };
}

test("sleeps through idle ticks and delivers them afterwards", () => {
  const { seen, beatAt } = createFixture(5);
  beatAt(100);
  expect(seen).toMatchObject({ ticks: 1, wakes: 0, restsUntilMs: 500 });
  beatAt(500);
  expect(seen).toMatchObject({ ticks: 5, wakes: 1 });
});

test("delivers elapsed ticks before a message that arrives during sleep", () => {
  const { seen, ticker, beatAt } = createFixture(8);
  beatAt(100);
  for (const [nowMs, ticks] of [
    [470, 4],
    [480, 4],
    [610, 6],
  ] as const) {
    seen.nowMs = nowMs;
    ticker.beginTurn();
    expect(seen.ticks).toBe(ticks);
    ticker.endTurn(false);
  }
  beatAt(800);
  expect(seen).toMatchObject({ ticks: 8, wakes: 1 });
});

test("queues ticks that arrive during an iteration", () => {
  const { seen, ticker, beatAt } = createFixture(1);
  beatAt(100);
  beatAt(200);
  expect(seen).toMatchObject({ ticks: 1, wakes: 1 });
  expect(ticker.hasQueuedTicks).toBe(true);
  expect(ticker.deliver()).toBe(0);
  expect(seen.ticks).toBe(2);
  expect(ticker.hasQueuedTicks).toBe(false);
});

test("delivers two ticks after a delayed iteration and drops the rest", () => {
  const { seen, ticker, beatAt } = createFixture(1);
  beatAt(100);
  for (let ms = 200; ms <= 900; ms += TICK_MS) beatAt(ms);
  expect(ticker.deliver()).toBe(6);
  expect(seen.ticks).toBe(3);
});

test("after a stall, defers the tick that triggers work so that messages come first", () => {
  const { seen, beatAt } = createFixture(5);
  beatAt(100);
  beatAt(500, 30_000);
  expect(seen).toMatchObject({ ticks: 4, wakes: 0 });
  beatAt(30_600);
  expect(seen).toMatchObject({ ticks: 5, wakes: 1 });
});

test("runs an iteration once eight idle ticks have passed", () => {
  const { seen, beatAt } = createFixture(Infinity);
  beatAt(100);
  beatAt(1200);
  expect(seen).toMatchObject({ ticks: 12, wakes: 1 });
});

test("aligns a leader's heartbeats to whole seconds", () => {
  const { seen, beatAt, endTurn } = createFixture(10, { leads: true });
  beatAt(700);
  expect(seen).toMatchObject({ ticks: 1, wakes: 0 });
  beatAt(1000);
  expect(seen, "the core got six ticks early").toMatchObject({ ticks: 10, wakes: 1 });
  endTurn();
  expect(seen.restsUntilMs).toBe(2000);
});
