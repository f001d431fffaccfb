import { beforeEach, expect, test } from "vitest";

import { Debouncer } from "#agent/lib/clock/debounce.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

let clock: FakeClock;
let callTimesMs: number[];
const callback = (): void => void callTimesMs.push(clock.monotonicMs());

beforeEach(() => {
  clock = new FakeClock();
  callTimesMs = [];
});

test("fires once per burst, `afterMs` after the first change", async () => {
  using debouncer = new Debouncer({ clock }, callback, { afterMs: 100 });
  debouncer.schedule();
  await clock.advance(60);
  debouncer.schedule();
  await clock.advance(1000);
  expect(callTimesMs).toEqual([100]);
  debouncer.schedule();
  await clock.advance(1000);
  expect(callTimesMs).toEqual([100, 1160]);
});

test("with `everyMs`, fires immediately after a quiet period and batches later changes", async () => {
  using debouncer = new Debouncer({ clock }, callback, { everyMs: 250 });
  debouncer.schedule();
  expect(callTimesMs).toEqual([0]);
  debouncer.schedule();
  await clock.advance(100);
  debouncer.schedule();
  await clock.advance(1000);
  expect(callTimesMs).toEqual([0, 250]);
});

test("respects both `afterMs` and `everyMs`", async () => {
  using debouncer = new Debouncer({ clock }, callback, { afterMs: 20, everyMs: 100 });
  debouncer.schedule();
  await clock.advance(30);
  debouncer.schedule();
  await clock.advance(1000);
  expect(callTimesMs).toEqual([20, 120]);
});

test("uses the earliest requested delay and never fires synchronously for one", async () => {
  using debouncer = new Debouncer({ clock }, callback);
  debouncer.schedule(500);
  debouncer.schedule(200);
  debouncer.schedule(300);
  await clock.advance(1000);
  expect(callTimesMs).toEqual([200]);
  debouncer.schedule(0);
  expect(callTimesMs).toEqual([200]);
  await clock.advance(0);
  expect(callTimesMs).toEqual([200, 1000]);
});

test("firing immediately clears the pending call", async () => {
  using debouncer = new Debouncer({ clock }, callback, { afterMs: 100 });
  debouncer.schedule();
  debouncer.runNow();
  await clock.advance(1000);
  expect(callTimesMs).toEqual([0]);
});

test("does not fire after being canceled or disposed", async () => {
  const debouncer = new Debouncer({ clock }, callback, { afterMs: 100 });
  debouncer.schedule();
  debouncer.cancel();
  await clock.advance(1000);
  debouncer.schedule();
  debouncer[Symbol.dispose]();
  debouncer.schedule();
  expect(clock.timers).toBe(0);
  await clock.advance(1000);
  expect(callTimesMs).toEqual([]);
});
