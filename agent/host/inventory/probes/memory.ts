import { memoryLimit } from "#agent/host/inventory/cgroup-limits.ts";
import type { Machine } from "#agent/host/inventory/system-reader.ts";

/** Total and currently available memory for the agent and its children, in bytes. */
export interface Memory {
  readonly total: number;
  readonly free: number;
}

/** Parses /proc/meminfo. MemAvailable includes reclaimable cache; kernels before 3.14 have only MemFree. */
export function parseMemInfo(text: string): Memory | null {
  const kib = (name: string): number | null => {
    const found = new RegExp(`^${name}:\\s+(\\d+) kB$`, "m").exec(text)?.[1];
    return found === undefined ? null : Number(found) * 1024;
  };
  const total = kib("MemTotal");
  const free = kib("MemAvailable") ?? kib("MemFree");
  return total === null || free === null ? null : { total, free };
}

/** Returns the machine's memory, capped by the cgroup limit. */
export async function readMemory(machine: Machine): Promise<Memory> {
  const system = parseMemInfo((await machine.text("/proc/meminfo")) ?? "");
  if (system === null) throw new Error("/proc/meminfo cannot be read");
  const limit = await memoryLimit(machine);
  if (limit === null) return system;
  return { total: Math.min(system.total, limit.total), free: Math.min(system.free, limit.free) };
}
