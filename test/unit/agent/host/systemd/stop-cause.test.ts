import { expect, test } from "vitest";

import { unitFromCgroups } from "#agent/lib/own-service-name.ts";
import { stopCauseOf } from "#agent/host/systemd/stop-cause.ts";

test.each([
  ["0::/system.slice/muster.service\n", "muster.service"],
  ["1:name=systemd:/system.slice/muster.service\n0::/\n", "muster.service"],
  ["0::/system.slice/muster.service/agent\n", "muster.service"],
  ["0::/user.slice/user-1000.slice/session-1.scope\n", null],
  ["", null],
])("finds the service unit in the cgroups %j", (cgroups, unit) =>
  expect(unitFromCgroups(cgroups)).toBe(unit),
);

const SHUTDOWN = "1234 muster.service stop running\n  90 shutdown.target start waiting\n";

test.each([
  ["1234 muster.service restart running\n", "restart"],
  ["  7 nginx.service start waiting\n1234 muster.service try-restart running\n", "restart"],
  ["1234 muster.service stop running\n", "stop"],
  ["1234 other.service restart running\n", "stop"],
  ["", "stop"],
  [`${SHUTDOWN}  88 reboot.target start waiting\n`, "reboot"],
  [`${SHUTDOWN}  88 kexec.target start waiting\n`, "reboot"],
  [`${SHUTDOWN}  88 poweroff.target start waiting\n`, "poweroff"],
])("reads the cause of a stop from the job list %j", (jobs, cause) =>
  expect(stopCauseOf(jobs, "muster.service")).toBe(cause),
);
