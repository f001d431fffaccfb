import { join } from "node:path";

import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";

const STOP = { timeoutMs: ENGINE_LEASE_MS };
/** What released versions stored for their scripts, including copies of credentials. */
const LEGACY_FILES = ["access", "ca.pem", "cert.pem", "key.pem", "silence", "lease"];

/** Stops the watchdog scripts that versions up to 0.3.0 ran for each database. Returns whether one was running. */
export async function stopLegacyWatchdogs(
  supervisor: Supervisor,
  databaseDirectory: string,
): Promise<boolean> {
  let wasRunning = false;
  for (const name of ["guard", "guard-0.2.0"]) {
    const directory = join(databaseDirectory, name);
    if ((await supervisor.activityOf(directory)) !== null) wasRunning = true;
    await supervisor.end(directory, STOP);
    for (const file of LEGACY_FILES) await WorkloadPath.entry(join(directory, file)).remove();
  }
  return wasRunning;
}
