import { expect, test } from "vitest";

import { hasRestartJob, unitFromCgroups } from "#agent/host/systemd/restart-detection.ts";

test.each([
  ["0::/system.slice/muster.service\n", "muster.service"],
  ["1:name=systemd:/system.slice/muster.service\n0::/\n", "muster.service"],
  ["0::/system.slice/muster.service/agent\n", "muster.service"],
  ["0::/user.slice/user-1000.slice/session-1.scope\n", null],
  ["", null],
])("finds the service unit in the cgroups %j", (cgroups, unit) =>
  expect(unitFromCgroups(cgroups)).toBe(unit),
);

test.each([
  ["1234 muster.service restart running\n", true],
  ["  7 nginx.service start waiting\n1234 muster.service try-restart running\n", true],
  ["1234 muster.service stop running\n", false],
  ["1234 other.service restart running\n", false],
  ["", false],
])("determines whether a restart is pending from the job list %j", (jobs, is) =>
  expect(hasRestartJob(jobs, "muster.service")).toBe(is),
);
