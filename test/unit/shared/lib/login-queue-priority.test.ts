import { expect, test } from "vitest";

import {
  failureCountAt,
  indexToEvict,
  indexToAdmit,
  NO_FAILED_LOGINS,
  addFailure,
} from "#shared/lib/login-queue-priority.ts";

const MINUTE_MS = 60_000;

test("the failed login count resets after 15 minutes without a failure", () => {
  const one = addFailure(NO_FAILED_LOGINS, 0);
  const two = addFailure(one, 14 * MINUTE_MS);
  expect([
    failureCountAt(NO_FAILED_LOGINS, 0),
    failureCountAt(one, 0),
    failureCountAt(two, 28 * MINUTE_MS),
  ]).toEqual([0, 1, 2]);
  expect(failureCountAt(two, 29 * MINUTE_MS)).toBe(0);
  expect(addFailure(two, 29 * MINUTE_MS).count).toBe(1);
});

test.each([
  ["fewest failures first", [12, 0, 11], 1, 0],
  ["newest first on a tie", [5, 5, 5], 2, 0],
  ["a single login", [7], 0, 0],
])("picks the queued login to serve next and the one to evict: %s", (_what, waiting, next, last) => {
  expect([indexToAdmit(waiting), indexToEvict(waiting)]).toEqual([next, last]);
});
