// oxlint-disable-next-line no-restricted-imports -- the watchdog's files are private
import { existsSync } from "node:fs";
// oxlint-disable-next-line no-restricted-imports -- the watchdog's files are private
import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { FAILSAFE_LEASE_MS } from "#shared/lib/limits.ts";

/** Exists in the watchdog's directory once it has granted a failsafe lease. */
const FILE = "granted";

/** Must finish before the first grant. No fsync is needed, because no grant outlasts a reboot. */
export function recordGrant(directory: string): Promise<void> {
  return writeFile(join(directory, FILE), "");
}

/** Returns the latest possible expiry of a grant by a watchdog that has ended, or 0 if it never gave one. */
export function inheritedGrantMs(directory: string): number {
  return existsSync(join(directory, FILE)) ? uptimeMs() + FAILSAFE_LEASE_MS : 0;
}
