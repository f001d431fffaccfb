import { readFile } from "node:fs/promises";
import { join } from "node:path";

import { exists } from "./file-exists.ts";

/** How often the agent measures the processes whose memory no cgroup limits. */
export const MEMORY_POLL_MS = 1000;

export function outOfMemoryReason(limitMib: number): string {
  return `killed for exceeding the memory limit of ${limitMib} MiB; raise its \`memory\``;
}

/** Whether the kernel limits the memory of a process in a systemd unit. It does not without the memory controller. */
export async function hasMemoryController(pid: number, unit: string): Promise<boolean> {
  const lines = (await readFile(`/proc/${pid}/cgroup`, "utf8").catch(() => "")).split("\n");
  for (const line of lines.filter((one) => one.includes(unit))) {
    const [, controllers = "", path = ""] = line.split(":");
    if (controllers.split(",").includes("memory")) return true;
    if (controllers === "" && (await exists(join("/sys/fs/cgroup", path, "memory.max")))) return true;
  }
  return false;
}
