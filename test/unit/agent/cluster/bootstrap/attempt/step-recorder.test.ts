import { beforeEach, expect, test } from "vitest";

import { StepRecorder, runUnrecorded } from "#agent/cluster/bootstrap/attempt/step-recorder.ts";
import { BOOTSTRAP_STEPS_MAX } from "#shared/lib/limits.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

let clock: FakeClock;
let changes: number;
let recorder: StepRecorder;

beforeEach(() => {
  clock = new FakeClock(1000);
  changes = 0;
  recorder = new StepRecorder({ clock, onChange: () => (changes += 1) });
});

/** Starts a step that runs until the test resolves or rejects it. */
function startStep(name: string) {
  const { promise, resolve, reject } = Promise.withResolvers<string>();
  const done = recorder.step(name, () => promise);
  done.catch(() => undefined);
  return { done, resolve, reject };
}

test("lists overlapping steps in start order with their times and outcomes", async () => {
  const preflight = startStep("preflight");
  clock.advanceSync(10);
  const hash = startStep("hash");
  expect(recorder.steps).toEqual([
    { name: "preflight", state: "running", start: 1000, end: null },
    { name: "hash", state: "running", start: 1010, end: null },
  ]);
  clock.advanceSync(10);
  hash.resolve("verifier");
  expect(await hash.done).toBe("verifier");
  clock.advanceSync(10);
  preflight.reject(new Error("no room"));
  await expect(preflight.done).rejects.toThrow("no room");
  expect(recorder.steps).toEqual([
    { name: "preflight", state: "failed", start: 1000, end: 1030 },
    { name: "hash", state: "done", start: 1010, end: 1020 },
  ]);
  expect(changes).toBe(4);
});

test("does not mutate a previously returned step list", () => {
  startStep("a");
  const snapshot = recorder.steps;
  startStep("b");
  expect(snapshot).toHaveLength(1);
});

test("records a retried step separately", async () => {
  await recorder.step("contact", () => Promise.resolve());
  await recorder.step("contact", () => Promise.resolve());
  expect(recorder.steps.map(({ name }) => name)).toEqual(["contact", "contact"]);
});

test("drops the oldest steps and ignores their completion", async () => {
  const first = startStep("first");
  for (let i = 0; i < BOOTSTRAP_STEPS_MAX; i += 1) await recorder.step(`${i}`, () => Promise.resolve());
  expect(recorder.steps).toHaveLength(BOOTSTRAP_STEPS_MAX);
  expect(recorder.steps[0]?.name).toBe("0");
  first.resolve("late");
  await first.done;
  expect(recorder.steps.map(({ name }) => name)).not.toContain("first");
});

test("`close` marks running steps as failed, without an end time", () => {
  startStep("survey");
  expect(recorder.close()).toEqual([{ name: "survey", state: "failed", start: 1000, end: null }]);
});

test("records a synchronous throw as a failed step", async () => {
  const work = (): Promise<void> => {
    throw new Error("at once");
  };
  await expect(recorder.step("odd", work)).rejects.toThrow("at once");
  expect(recorder.steps).toMatchObject([{ name: "odd", state: "failed" }]);
});

test("an unrecorded dry-run step returns its result", async () => {
  expect(await runUnrecorded("survey", () => Promise.resolve(7))).toBe(7);
});
