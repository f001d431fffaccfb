import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { constants } from "node:os";
import { promisify } from "node:util";

import type { PrivilegedResponse, UnitExit } from "#agent/ports/privileged.ts";

const run = promisify(execFile);

type State = Readonly<Record<string, string>>;

/** Holds a file for each transient unit until systemd unloads it; see systemd.unit(5), "Unit File Load Path". */
const TRANSIENT_UNITS = "/run/systemd/transient";

/** The properties that the root helper reads, with the values that systemd shows for an unknown unit. */
const UNKNOWN_UNIT: State = {
  ActiveState: "inactive",
  Job: "",
  Result: "success",
  KillMode: "control-group",
  MainPID: "0",
  ExecMainCode: "0",
  ExecMainStatus: "0",
  ExecMainExitTimestampMonotonic: "0",
};

export async function stateOf(service: string): Promise<State> {
  // A query for an unknown unit is expensive: systemd searches all unit directories for it.
  if (existsSync(TRANSIENT_UNITS) && !existsSync(`${TRANSIENT_UNITS}/${service}`)) return UNKNOWN_UNIT;
  return propertiesOf(service, Object.keys(UNKNOWN_UNIT));
}

export async function propertiesOf(service: string, properties: readonly string[]): Promise<State> {
  const { stdout } = await run("systemctl", ["show", service, `--property=${properties.join(",")}`]);
  return Object.fromEntries(stdout.split("\n").map((line) => line.split(/=(.*)/s, 2))) as State;
}

export function isActive({ ActiveState = "" }: State): boolean {
  return !["inactive", "failed"].includes(ActiveState);
}

/** Whether a unit was restarted through systemd. Such a start lacks the unit's stage, so its result is `resources`. */
export async function wasRestarted(service: string, { Job, Result }: State): Promise<boolean> {
  if (!Job) return Result === "resources";
  // A restart waits for the unit's remaining processes. Its job may end between these queries.
  const { stdout } = await run("systemctl", ["list-jobs", "--no-legend", "--full", service]);
  return /\s(?:re)?start\s/.test(stdout) || (await stateOf(service))["Result"] === "resources";
}

/** systemd reports signal numbers and exit codes in the same field. */
export function exitOf({ ExecMainCode, ExecMainStatus }: State): UnitExit {
  const signals = Object.entries(constants.signals);
  const [signal] = signals.find(([, number]) => number === Number(ExecMainStatus)) ?? [];
  return signal !== undefined && ["2", "3"].includes(ExecMainCode ?? "")
    ? { type: "signal", signal }
    : { type: "code", code: Number(ExecMainStatus) };
}

/** Returns `ended` of a `PrivilegedResponse`. */
export function endedOf(exit: UnitExit): string {
  if (exit.type === "restarted") return "its systemd unit was restarted";
  return exit.type === "signal" ? exit.signal : `exit code ${exit.code}`;
}

/** Converts systemd's exit timestamp from monotonic microseconds to wall-clock time. */
export function exitTimeOf({
  ExecMainExitTimestampMonotonic: us = "",
}: State): Pick<PrivilegedResponse, "at"> {
  const agoMs = Number(process.hrtime.bigint() / 1000n - BigInt(us || 0)) / 1000;
  return Number(us) > 0 ? { at: Math.round(Date.now() - agoMs) } : {};
}
