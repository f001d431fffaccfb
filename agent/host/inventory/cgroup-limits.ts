import type { Machine } from "./system-reader.ts";

// Reads this process's cgroup limits (kernel documentation: admin-guide/cgroup-v2 and cgroup-v1). Limits of all
// ancestors apply, so every visible level up to the root is read.

/** The process's cgroups: the single v2 path, and the v1 path per controller. */
export interface Cgroups {
  readonly unified: string | null;
  readonly v1: ReadonlyMap<string, string>;
}

/** Parses /proc/self/cgroup: `0::/user.slice` (v2) and `4:memory:/x` (v1). */
export function parseCgroups(text: string): Cgroups {
  let unified: string | null = null;
  const v1 = new Map<string, string>();
  for (const line of text.split("\n")) {
    const match = /^(\d+):([^:]*):(.*)$/.exec(line);
    if (match === null) continue;
    const [, id, controllers, path] = match as unknown as [string, string, string, string];
    if (id === "0" && controllers === "") unified = path;
    else for (const controller of controllers.split(",")) v1.set(controller, path);
  }
  return { unified, v1 };
}

/** Returns a cgroup path and its ancestors: `/a/b`, `/a`, and an empty string for the root. */
export function cgroupAncestors(path: string): readonly string[] {
  const parts = path.split("/").filter((part) => part !== "" && part !== "..");
  return parts.map((_, i) => `/${parts.slice(0, parts.length - i).join("/")}`).concat("");
}

/** Returns the tightest CPU quota in fractional cores; null if there is none. */
export async function cpuQuota(machine: Machine): Promise<number | null> {
  const quotas: number[] = [];
  const cgroups = parseCgroups((await machine.text("/proc/self/cgroup")) ?? "");
  for (const directory of await unifiedDirectories(machine, cgroups)) {
    const text = await machine.text(`${directory}/cpu.max`);
    const quota = text === null ? null : parseCpuMax(text);
    if (quota !== null) quotas.push(quota);
  }
  for (const directory of v1Directories(cgroups, "cpu")) {
    const quota = Number(await machine.text(`${directory}/cpu.cfs_quota_us`));
    const period = Number(await machine.text(`${directory}/cpu.cfs_period_us`));
    if (quota > 0 && period > 0) quotas.push(quota / period);
  }
  return quotas.length === 0 ? null : Math.min(...quotas);
}

/** Parses `cpu.max` into cores: `150000 100000` → 1.5; `max 100000` → null. */
export function parseCpuMax(text: string): number | null {
  const [quota, period] = text.split(/\s+/, 2).map(Number);
  return quota !== undefined && period !== undefined && quota > 0 && period > 0 ? quota / period : null;
}

export interface MemoryLimit {
  /** The tightest cgroup memory limit, in bytes. */
  readonly total: number;
  /** Smallest headroom at any cgroup level, in bytes: limit minus usage, excluding reclaimable cache. */
  readonly free: number;
}

export async function memoryLimit(machine: Machine): Promise<MemoryLimit | null> {
  const cgroups = parseCgroups((await machine.text("/proc/self/cgroup")) ?? "");
  const found: MemoryLimit[] = [];
  const add = (limit: string | null, used: string | null, stat: string | null, cacheKey: string): void => {
    const total = Number(limit === null || limit === "max" ? Number.NaN : limit);
    if (!(total > 0) || total >= NO_LIMIT_BYTES) return;
    const cache = Number(new RegExp(`^${cacheKey} (\\d+)$`, "m").exec(stat ?? "")?.[1] ?? 0);
    found.push({ total, free: Math.max(0, Math.min(total, total - Number(used ?? 0) + cache)) });
  };
  for (const directory of await unifiedDirectories(machine, cgroups)) {
    const names = ["memory.max", "memory.current", "memory.stat"];
    const [limit, used, stat] = await Promise.all(names.map((name) => machine.text(`${directory}/${name}`)));
    add(limit ?? null, used ?? null, stat ?? null, "inactive_file");
  }
  for (const directory of v1Directories(cgroups, "memory")) {
    const names = ["memory.limit_in_bytes", "memory.usage_in_bytes", "memory.stat"];
    const [limit, used, stat] = await Promise.all(names.map((name) => machine.text(`${directory}/${name}`)));
    add(limit ?? null, used ?? null, stat ?? null, "total_inactive_file");
  }
  if (found.length === 0) return null;
  return {
    total: Math.min(...found.map(({ total }) => total)),
    free: Math.min(...found.map(({ free }) => free)),
  };
}

/** cgroup v1 reports "no limit" as the largest page-aligned number, far above any real limit. */
const NO_LIMIT_BYTES = 2 ** 60;

/**
 * The cgroup v2 mount in systemd's hybrid layout. A lone v1 controller mounted by some program does not imply that
 * layout.
 */
const HYBRID_MOUNT = "/sys/fs/cgroup/unified";

async function unifiedDirectories(machine: Machine, cgroups: Cgroups): Promise<readonly string[]> {
  if (cgroups.unified === null) return [];
  const mount = cgroups.v1.size > 0 && (await machine.exists(HYBRID_MOUNT)) ? HYBRID_MOUNT : "/sys/fs/cgroup";
  return cgroupAncestors(cgroups.unified).map((level) => `${mount}${level}`);
}

function v1Directories(cgroups: Cgroups, controller: string): readonly string[] {
  const path = cgroups.v1.get(controller);
  return path === undefined
    ? []
    : cgroupAncestors(path).map((level) => `/sys/fs/cgroup/${controller}${level}`);
}
