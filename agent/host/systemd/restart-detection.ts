import { readFile } from "node:fs/promises";

import { runTool } from "#agent/lib/run-tool.ts";

const QUERY_TIMEOUT_MS = 300;

/** Extracts the service name from `/proc/self/cgroup` content such as `0::/system.slice/muster.service`. */
export function unitFromCgroups(cgroups: string): string | null {
  return /\/([^/\n]+\.service)(?:\/|$)/m.exec(cgroups)?.[1] ?? null;
}

/** Searches `systemctl list-jobs` output for a line such as `1234 muster.service restart running`. */
export function hasRestartJob(jobs: string, unit: string): boolean {
  return jobs.split("\n").some((line) => {
    const [, name, type] = line.trim().split(/\s+/);
    return name === unit && (type === "restart" || type === "try-restart");
  });
}

/** Returns whether systemd is restarting this service rather than stopping it; false if unknown. */
export async function isRestarting(): Promise<boolean> {
  try {
    const unit = unitFromCgroups(await readFile("/proc/self/cgroup", "utf8"));
    if (unit === null) return false;
    const command = ["systemctl", "list-jobs", "--plain", "--no-legend", "--no-pager"] as const;
    const { stdout } = await runTool(command, { timeout: QUERY_TIMEOUT_MS });
    return hasRestartJob(stdout, unit);
  } catch {
    return false;
  }
}
