import { setTimeout as sleep } from "node:timers/promises";

import { describe, expect, test, vi } from "vitest";

import { Ticker } from "#agent/lib/clock/ticker.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { clockSuite } from "#test/support/suites/clock.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

clockSuite("SystemClock", () => ({ clock: new SystemClock(), pass: (ms) => sleep(ms) }));

clockSuite("FakeClock", () => {
  const clock = new FakeClock();
  return { clock, pass: (ms) => clock.advance(ms) };
});

describe("FakeClock-specific behaviour", () => {
  test("timers fire in the order of due times, ties in the order of setting", async () => {
    const clock = new FakeClock();
    const seen: string[] = [];
    void clock.sleep(20).then(() => seen.push(`b@${clock.monotonicMs()}`));
    void clock.sleep(10).then(() => seen.push(`a@${clock.monotonicMs()}`));
    using _ticks = clock.every(10, () => seen.push(`tick@${clock.monotonicMs()}`));
    await clock.advance(25);
    expect(seen).toEqual(["a@10", "tick@10", "b@20", "tick@20"]);
    expect(clock.monotonicMs()).toBe(25);
  });

  test("a jump of the wall clock moves no timer", () => {
    const clock = new FakeClock();
    const before = clock.now();
    clock.jumpWall(-3_600_000);
    expect(clock.now() - before).toBe(-3_600_000);
    expect(clock.monotonicMs()).toBe(0);
  });

  test("until() throws if the condition is not met in time", async () => {
    await expect(new FakeClock().until(() => false, 100)).rejects.toThrow("not so within 100 ms");
  });
});

describe("system clock intervals", () => {
  test("share wake-ups when one period divides the other, regardless of start time", () => {
    using _real = { [Symbol.dispose]: () => vi.useRealTimers() };
    vi.useFakeTimers({ now: 17, toFake: ["setTimeout", "clearTimeout", "setImmediate", "performance"] });
    const wakeUps = new Map<number, string>();
    const ticker = new Ticker({ nowMs: () => performance.now() });
    const note = (name: string) => (): void => {
      const now = performance.now();
      wakeUps.set(now, (wakeUps.get(now) ?? "") + name);
    };
    using _often = ticker.every(100, note("a"));
    vi.advanceTimersByTime(33);
    using _aswell = ticker.every(100, note("b"));
    using _seldom = ticker.every(500, note("c"));
    vi.advanceTimersByTime(1000);
    expect(wakeUps.size).toBe(10);
    expect([...wakeUps.values()].join(" ")).toMatch(/^(a |ab )(ab ){2,4}abc (ab ){4}abc( ab)*$/);
  });

  test("fire once when late, without catching up", () => {
    let now = 0;
    using _real = { [Symbol.dispose]: () => vi.useRealTimers() };
    vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "setImmediate"] });
    const ticker = new Ticker({ nowMs: () => now });
    let calls = 0;
    using _ticks = ticker.every(10, () => (calls += 1));
    const pass = (ms: number): void => {
      vi.runOnlyPendingTimers(); // Runs the `setImmediate` that arms the timer.
      now += ms;
      vi.runOnlyPendingTimers();
    };
    pass(1000);
    expect(calls).toBe(1);
    pass(10);
    expect(calls).toBe(2);
  });

  test("coalesce within their slack when deferred, preferring whole seconds, and resume when woken", () => {
    using _real = { [Symbol.dispose]: () => vi.useRealTimers() };
    vi.useFakeTimers({ now: 17, toFake: ["setTimeout", "clearTimeout", "setImmediate", "performance"] });
    const ticker = new Ticker({ nowMs: () => performance.now() });
    const began = performance.now();
    const first = new Map<string, number>();
    const note = (name: string) => (): void => {
      if (!first.has(name)) first.set(name, performance.now());
    };
    using a = ticker.every(100, note("a"));
    using b = ticker.every(100, note("b"));
    using c = ticker.every(100, note("c"));
    using d = ticker.every(100, note("d"));
    a.pause(1340, 400);
    b.pause(1890, 1000);
    c.pause(620, 250);
    d.pause(5000);
    vi.advanceTimersByTime(1600 - (performance.now() - began));
    const timer = 1; // Timers are set 1 ms late so that they never fire early.
    expect(Object.fromEntries(first)).toEqual({ a: 1000 + timer, b: 1000 + timer, c: 500 + timer });
    d.resume();
    vi.advanceTimersByTime(100 + timer);
    expect(first.get("d")).toBeLessThanOrEqual(1700 + timer);
  });
});
