import { expect, test } from "vitest";

import {
  BLOCKED_MS,
  FREE_ATTEMPTS,
  PasswordThrottle,
} from "#shared/databases/discovery/password-throttle.ts";

function logins() {
  const throttle = new PasswordThrottle();
  return (digest: string, nowMs = 0, source = "a") =>
    throttle.check({ source, digest, isRight: digest === "secret" }, nowMs);
}

test("limits an address to one failed attempt per period after repeated failures, without affecting others", () => {
  const logIn = logins();
  for (let n = 0; n < FREE_ATTEMPTS; n += 1) expect(logIn(`guess ${n}`)).toBe("wrong");
  expect([logIn("next"), logIn("secret"), logIn("secret", 0, "b")]).toEqual([
    "throttled",
    "throttled",
    "right",
  ]);
  expect(["secret", "next", "last"].map((one) => logIn(one, BLOCKED_MS))).toEqual([
    "right",
    "wrong",
    "throttled",
  ]);
});

test("a client that repeats an outdated password does not lock out its host", () => {
  const logIn = logins();
  for (let n = 0; n < 100; n += 1) expect([logIn("outdated"), logIn("secret")]).toEqual(["wrong", "right"]);
});
