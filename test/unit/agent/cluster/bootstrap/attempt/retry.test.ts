import { beforeEach, expect, test } from "vitest";

import { AttemptFailed } from "#agent/cluster/bootstrap/attempt/failure.ts";
import { withRetries } from "#agent/cluster/bootstrap/attempt/retry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

const TRANSIENT = new AppError("connect_error", { tried: [] });
const transientErrors = (times: number): Error[] => Array.from({ length: times }, () => TRANSIENT);
const PERMANENT = new AppError("access_denied", {});

let clock: FakeClock;
let log: RecordingLog;
let stop: AbortController;
/** Start time of each attempt, in seconds. */
let tries: number[];

beforeEach(() => {
  clock = new FakeClock();
  log = new RecordingLog();
  stop = new AbortController();
  tries = [];
});

/** Retries an operation that fails with each of `errors` in turn and then succeeds. */
function attempt(options: { maxRetries: number; retryTimeS: number }, errors: readonly Error[]) {
  let over = false;
  const done = withRetries({ clock, log }, options, stop.signal, () => {
    tries.push(clock.monotonicMs() / 1000);
    const error = errors[tries.length - 1];
    return error === undefined ? Promise.resolve("done") : Promise.reject(error);
  }).finally(() => {
    over = true;
  });
  done.catch(() => undefined);
  return { done, settle: () => clock.until(() => over, 10_000_000, 500) };
}

test("backs off exponentially up to `retryTimeS`", async () => {
  const { done, settle } = attempt({ maxRetries: 9, retryTimeS: 5 }, transientErrors(6));
  await settle();
  expect(await done).toBe("done");
  expect(tries).toEqual([0, 1, 3, 7, 12, 17, 22]);
  expect(log.matching("retrying")).toHaveLength(6);
});

test("retries immediately if `retryTimeS` is 0", async () => {
  const { done, settle } = attempt({ maxRetries: 2, retryTimeS: 0 }, [TRANSIENT, TRANSIENT]);
  await settle();
  expect(await done).toBe("done");
  expect(tries).toEqual([0, 0, 0]);
});

test("throws the last error after `maxRetries` retries", async () => {
  const last = new AppError("connect_error", { tried: [{ address: "10.0.0.1", cause: "refused" }] });
  const { done, settle } = attempt({ maxRetries: 1, retryTimeS: 1 }, [TRANSIENT, last, TRANSIENT]);
  await settle();
  await expect(done).rejects.toThrow("10.0.0.1: refused");
  await expect(done).rejects.toBeInstanceOf(AttemptFailed);
  expect(tries).toHaveLength(2);
});

test.each([
  ["a permanent error", PERMANENT],
  ["an unexpected error", new Error("odd")],
])("does not retry after %s", async (_what, error) => {
  const { done, settle } = attempt({ maxRetries: 9, retryTimeS: 5 }, [TRANSIENT, error]);
  await settle();
  await expect(done).rejects.toBeInstanceOf(AttemptFailed);
  expect(tries).toHaveLength(2);
});

test("an abort cancels the backoff and leaves no timer", async () => {
  const { done } = attempt({ maxRetries: 9, retryTimeS: 3600 }, transientErrors(9));
  await clock.until(() => tries.length === 2);
  await clock.advance(1);
  stop.abort(new Error("the agent stops"));
  await expect(done).rejects.toThrow("the agent stops");
  expect([tries, clock.timers]).toEqual([[0, 1], 0]);
});
