import { beforeEach, expect, test } from "vitest";

import { Gathering } from "#agent/clock/gathering.ts";
import { FakeClock } from "#test/support/fake-clock.ts";

let clock: FakeClock;
let acts: number[];
const act = (): void => void acts.push(clock.monotonicMs());

beforeEach(() => {
  clock = new FakeClock();
  acts = [];
});

test("fires once per burst, `afterMs` after the first change", async () => {
  using gathering = new Gathering({ clock }, act, { afterMs: 100 });
  gathering.add();
  await clock.advance(60);
  gathering.add();
  await clock.advance(1000);
  expect(acts).toEqual([100]);
  gathering.add();
  await clock.advance(1000);
  expect(acts).toEqual([100, 1160]);
});

test("with `everyMs`, fires immediately after a quiet period and batches later changes", async () => {
  using gathering = new Gathering({ clock }, act, { everyMs: 250 });
  gathering.add();
  expect(acts).toEqual([0]);
  gathering.add();
  await clock.advance(100);
  gathering.add();
  await clock.advance(1000);
  expect(acts).toEqual([0, 250]);
});

test("respects both `afterMs` and `everyMs`", async () => {
  using gathering = new Gathering({ clock }, act, { afterMs: 20, everyMs: 100 });
  gathering.add();
  await clock.advance(30);
  gathering.add();
  await clock.advance(1000);
  expect(acts).toEqual([20, 120]);
});

test("uses the earliest requested delay and never fires synchronously for one", async () => {
  using gathering = new Gathering({ clock }, act);
  gathering.add(500);
  gathering.add(200);
  gathering.add(300);
  await clock.advance(1000);
  expect(acts).toEqual([200]);
  gathering.add(0);
  expect(acts).toEqual([200]);
  await clock.advance(0);
  expect(acts).toEqual([200, 1000]);
});

test("firing immediately clears the pending call", async () => {
  using gathering = new Gathering({ clock }, act, { afterMs: 100 });
  gathering.add();
  gathering.now();
  await clock.advance(1000);
  expect(acts).toEqual([0]);
});

test("does not fire after being canceled or disposed", async () => {
  const gathering = new Gathering({ clock }, act, { afterMs: 100 });
  gathering.add();
  gathering.drop();
  await clock.advance(1000);
  gathering.add();
  gathering[Symbol.dispose]();
  gathering.add();
  expect(clock.timers).toBe(0);
  await clock.advance(1000);
  expect(acts).toEqual([]);
});
