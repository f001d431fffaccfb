import { readFileSync } from "node:fs";

/** Extracts the service name from `/proc/self/cgroup` content such as `0::/system.slice/muster.service`. */
export function unitFromCgroups(cgroups: string): string | null {
  return /\/([^/\n]+\.service)(?:\/|$)/m.exec(cgroups)?.[1] ?? null;
}

/** Returns the systemd service in which this process runs, or null. */
export function ownServiceName(): string | null {
  return unitFromCgroups(readFileSync("/proc/self/cgroup", "utf8"));
}
