import { procLineReader } from "#agent/lib/proc-file.ts";

const readUptime = procLineReader("/proc/uptime");

/** Time since host boot. All processes share this clock, and it runs while they or the host are suspended. */
export function uptimeMs(): number {
  return Number.parseFloat(readUptime()) * 1000;
}
