import { readFileSync } from "node:fs";

/** Time since host boot. All processes share this clock, and it runs while they or the host are suspended. */
export function uptimeMs(): number {
  const [seconds = ""] = readFileSync("/proc/uptime", "utf8").split(" ", 1);
  return Number(seconds) * 1000;
}
