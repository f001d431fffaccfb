import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, expect, test } from "vitest";

import { STOP_CAUSE_TIMEOUT_MS } from "#agent/host/systemd/stop-cause.ts";
import { read, ROOT } from "#test/tidy/repository-files.ts";

const dir = mkdtempSync(join(tmpdir(), "muster-units-"));
afterAll(() => rmSync(dir, { recursive: true }));

const unit = read("systemd/muster.service");
const EXEC_START = /^ExecStart=.*$/m;

/** Returns the errors that systemd-analyze finds in a unit. Substitutes /bin/true, since muster is not installed. */
function verifyUnit(text: string): string {
  const path = join(dir, "muster.service");
  writeFileSync(path, text.replace(EXEC_START, "ExecStart=/bin/true agent"));
  const { stdout, stderr, status, error } = spawnSync("systemd-analyze", ["verify", "--man=no", path], {
    encoding: "utf8",
  });
  if (error !== undefined) throw error;
  // Ignore warnings about other units on this machine.
  const own = `${stdout}${stderr}`.split("\n").filter((line) => line.includes("muster"));
  return [...own, ...(status === 0 ? [] : [`exit code ${String(status)}`])].join("\n");
}

test("systemd-analyze accepts the unit", () => {
  expect(verifyUnit(unit)).toBe("");
});

test("systemd-analyze reports a misspelled directive", () => {
  expect(verifyUnit(unit.replace("WatchdogSec=", "WatchdogSeconds="))).toContain("WatchdogSeconds");
});

test("the unit's security exposure score is at most 2.0", () => {
  const { stdout, status } = spawnSync(
    "systemd-analyze",
    ["security", "--offline=true", "--threshold=20", "--no-pager", join(ROOT, "systemd/muster.service")],
    { encoding: "utf8" },
  );
  // The threshold is in tenths, so the exposure score must be at most 2.0 out of 10.
  expect(status, stdout).toBe(0);
});

test("the unit starts the agent, accepts notifications from children and allows a graceful stop", () => {
  expect(unit).toMatch(/^ExecStart=\/usr\/bin\/muster agent$/m);
  expect(unit).toMatch(/^Type=notify$/m);
  expect(unit).toMatch(/^NotifyAccess=all$/m);
  const stopMs = Number(/SHUTDOWN_TIMEOUT_MS = (\d+)/.exec(read("agent/main.ts"))?.[1]);
  expect(Number(/^TimeoutStopSec=(\d+)$/m.exec(unit)?.[1]) * 1000).toBeGreaterThan(
    STOP_CAUSE_TIMEOUT_MS + stopMs,
  );
});

test("systemd-sysusers accepts the user file", () => {
  const { stdout, stderr, status } = spawnSync(
    "systemd-sysusers",
    ["--dry-run", join(ROOT, "systemd/muster.sysusers")],
    { encoding: "utf8" },
  );
  expect(`${stdout}${stderr}`).toContain("muster");
  expect(status).toBe(0);
});
