import { getEventListeners } from "node:events";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { IntervalTimer, Clock } from "#agent/ports/clock.ts";

export interface ClockHarness {
  readonly clock: Clock;
  /** Resolves once `ms` has elapsed on the clock and the timers due have run. */
  pass(ms: number): Promise<void>;
}

/** A system timer may fire this much early according to the more precise monotonic clock. */
const TOLERANCE_MS = 1;

/** Contract tests for implementations of agent/ports/clock.ts. */
export function clockSuite(name: string, make: () => ClockHarness): void {
  describe(name, () => {
    let clock: Clock;
    let pass: ClockHarness["pass"];
    const stack: Disposable[] = [];

    beforeEach(() => {
      const harness = make();
      ({ clock } = harness);
      pass = (ms) => harness.pass(ms);
    });
    afterEach(() => {
      for (const each of stack.splice(0)) each[Symbol.dispose]();
    });

    const every = (ms: number, callback: () => void): IntervalTimer => {
      const ticks = clock.every(ms, callback);
      stack.push(ticks);
      return ticks;
    };

    test("both clocks advance, and the wall clock returns whole milliseconds", async () => {
      const [wall, monotonic] = [clock.now(), clock.monotonicMs()];
      await pass(20);
      expect(clock.monotonicMs() - monotonic).toBeGreaterThanOrEqual(20 - TOLERANCE_MS);
      expect(clock.now()).toBeGreaterThan(wall);
      expect(Number.isSafeInteger(clock.now())).toBe(true);
    });

    test("sleeps resolve after their duration, shortest first", async () => {
      const began = clock.monotonicMs();
      const woke: [ms: number, afterMs: number][] = [];
      for (const ms of [25, 0, 5]) {
        void clock.sleep(ms).then(() => woke.push([ms, clock.monotonicMs() - began]));
      }
      await Promise.resolve();
      expect(woke).toEqual([]);
      await pass(40);
      expect(woke.map(([ms]) => ms)).toEqual([0, 5, 25]);
      for (const [ms, afterMs] of woke) expect(afterMs).toBeGreaterThanOrEqual(ms - TOLERANCE_MS);
    });

    test("a sleep rejects with the reason of a signal aborted before or during it", async () => {
      const reason = new Error("stopped");
      await expect(clock.sleep(60_000, AbortSignal.abort(reason))).rejects.toBe(reason);
      const controller = new AbortController();
      const sleeping = clock.sleep(60_000, controller.signal);
      controller.abort(reason);
      await expect(sleeping).rejects.toBe(reason);
    });

    test("a finished sleep removes its abort listener", async () => {
      const { signal } = new AbortController();
      const sleeping = clock.sleep(1, signal);
      expect(getEventListeners(signal, "abort")).toHaveLength(1);
      await Promise.all([sleeping, pass(10)]);
      expect(getEventListeners(signal, "abort")).toEqual([]);
    });

    test("an interval fires repeatedly, but not immediately", async () => {
      const calls: number[] = [];
      every(5, () => calls.push(clock.monotonicMs()));
      expect(calls).toEqual([]);
      while (calls.length < 3) await pass(5);
    });

    test("a disposed interval stops, even if disposed twice or from its own callback", async () => {
      const counts = [0, 0];
      const stopped = every(1, () => (counts[0] = 1));
      stopped[Symbol.dispose]();
      stopped[Symbol.dispose]();
      const own = every(1, () => {
        counts[1] = (counts[1] ?? 0) + 1;
        own[Symbol.dispose]();
      });
      await pass(20);
      expect(counts).toEqual([0, 1]);
    });

    test("a paused interval does not fire until the pause ends", async () => {
      const calls: number[] = [];
      const beat = every(10, () => {
        calls.push(clock.monotonicMs());
        beat.pause(80);
      });
      while (calls.length < 3) await pass(10);
      const [first = 0, second = 0, third = 0] = calls;
      expect(Math.min(second - first, third - second)).toBeGreaterThanOrEqual(80 - TOLERANCE_MS);
    });

    test("a resumed interval fires at its next tick", async () => {
      const calls: number[] = [];
      const beat = every(10, () => {
        calls.push(clock.monotonicMs());
        beat.pause(3_600_000);
      });
      while (calls.length < 1) await pass(10);
      beat.resume();
      beat.resume();
      expect(calls).toHaveLength(1);
      while (calls.length < 2) await pass(10);
      await pass(30);
      expect(calls).toHaveLength(2);
    });

    test("ignores a pause shorter than the period, and a resume after disposal", async () => {
      const calls: number[] = [];
      const beat = every(5, () => {
        calls.push(clock.monotonicMs());
        beat.pause(0);
      });
      while (calls.length < 3) await pass(5);
      beat[Symbol.dispose]();
      beat.pause(1);
      beat.resume();
      const before = calls.length;
      await pass(20);
      expect(calls).toHaveLength(before);
    });

    test("pending timers do not keep the process alive", () => {
      const timers = (): number =>
        process.getActiveResourcesInfo().filter((resource) => resource === "Timeout").length;
      const before = timers();
      const stop = new AbortController();
      const sleeping = clock.sleep(60_000, stop.signal).catch(() => undefined);
      every(60_000, () => undefined);
      expect(timers()).toBe(before);
      stop.abort();
      return sleeping;
    });
  });
}
