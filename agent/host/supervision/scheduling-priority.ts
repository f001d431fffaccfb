import { writeFile } from "node:fs/promises";

import { statOf } from "./process-identity.ts";

/** The niceness of processes that renew or enforce leases. */
export const LEASE_NICENESS = -10;

/**
 * Gives this process more CPU where the kernel divides it between sessions first (see sched(7)). Workloads do not
 * inherit that, as each has a session of its own. Under systemd, the unit's `CPUWeight` applies instead.
 */
export async function prioritizeOwnSession(): Promise<void> {
  try {
    if (statOf(process.pid)?.session === process.pid)
      await writeFile("/proc/self/autogroup", String(LEASE_NICENESS));
  } catch {
    // This needs root or RLIMIT_NICE, and a kernel with autogroups.
  }
}
