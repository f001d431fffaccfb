import { fileURLToPath } from "node:url";

import type { PauseTarget } from "#agent/ports/privileged.ts";

const SCRIPT = fileURLToPath(new URL("./pause.pl", import.meta.url));

/** Returns the command that pauses the workload of the process `pid`. `user` is that of its unit, if it has one. */
export function pauseCommand(
  target: PauseTarget & { readonly seconds: number },
  pid: number,
  user: number | null,
): readonly [string, ...string[]] {
  const how =
    "home" in target ? ["stop", String(user ?? "-"), target.home] : ["freeze", String(target.disks)];
  return ["perl", SCRIPT, String(target.seconds), String(pid), ...how];
}
