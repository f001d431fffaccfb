import { expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import {
  applyVerdict,
  uncheckedHealth,
  type Health,
  type ServiceState,
} from "#shared/services/health-state-machine.ts";

/** Returns a service's health after the given sequence of check results. */
function healthAfter(states: readonly ServiceState[], before: Health = uncheckedHealth()): Health {
  return states.reduce(
    (health, state, n) =>
      applyVerdict(health, { state, output: ` ${state}\n ${n}` }, { at: epochMs(n), fall: 3, rise: 2 }),
    before,
  );
}

test("the first check result takes effect immediately", () => {
  expect(healthAfter(["pass"])).toMatchObject({ state: "pass", since: 0, wellAt: 0, output: "pass 0" });
  expect(healthAfter(["fail"])).toMatchObject({ state: "fail", since: 0, wellAt: null });
});

test("the state changes only after enough consecutive results", () => {
  expect(healthAfter(["pass", "fail", "fail"])).toMatchObject({
    state: "pass",
    since: 0,
    pendingChange: { times: 2 },
  });
  expect(healthAfter(["pass", "fail", "fail", "pass", "fail", "fail"])).toMatchObject({
    state: "pass",
    since: 0,
  });
  const failed = healthAfter(["pass", "pass", "fail", "fail", "fail"]);
  expect(failed).toMatchObject({ state: "fail", since: 4, wellAt: 1, output: "fail 4", pendingChange: null });
  expect(healthAfter(["fail", "pass"])).toMatchObject({ state: "fail", wellAt: null });
  expect(healthAfter(["fail", "pass", "pass"])).toMatchObject({ state: "pass", since: 2 });
});

test("the reported details stay constant while the state is unchanged", () => {
  const { wellAt } = healthAfter(["pass", "fail", "fail", "fail"]);
  expect(healthAfter(["pass", "fail", "fail", "fail", "pass", "fail"])).toMatchObject({
    wellAt,
    since: 3,
    output: "fail 3",
  });
});

test("a new version is reported although the state stays", () => {
  const upgraded = { state: "pass", output: "0.5.0", isStable: true } as const;
  const health = applyVerdict(healthAfter(["pass"]), upgraded, { at: epochMs(9), fall: 3, rise: 2 });
  expect(health).toMatchObject({ output: "0.5.0", since: 0 });
});
