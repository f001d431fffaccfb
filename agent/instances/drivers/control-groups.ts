import { mkdir, readdir, readFile, rmdir, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";

import { AGENT_LEAF_CGROUP, delegateControllers } from "./cgroup-delegation.ts";
import type { Limits } from "./driver-interface.ts";
import { exists } from "./file-exists.ts";

const MIB = 1024 * 1024;
const CPU_QUOTA_PERIOD_US = 100_000;
const NAME = "muster-instances";

/** The cgroup mount point and this process's own cgroup. Overridden in tests. */
interface CgroupLocation {
  readonly mount: string;
  readonly own: string;
}

/**
 * Control groups for the instances of this host (kernel documentation: admin-guide/cgroup-v2 and cgroup-v1). An instance has one in version 2, and one
 * for each controller in version 1.
 */
export class ControlGroups {
  readonly #directories: readonly string[];

  private constructor(directories: readonly string[]) {
    this.#directories = directories;
  }

  /** Sets up the parent cgroups for instances. Returns null if the agent is not permitted to create cgroups. */
  static async open(location: Partial<CgroupLocation> = {}): Promise<ControlGroups | null> {
    const { mount = "/sys/fs/cgroup", own = await readFile("/proc/self/cgroup", "utf8").catch(() => "") } =
      location;
    for (const directories of candidateDirectories(mount, own)) {
      const groups = new ControlGroups(directories);
      if (await groups.#isUsable()) return groups;
    }
    return null;
  }

  /** Creates an instance's cgroups or updates their limits. Returns their directories. */
  async ensure(uuid: string, { memory, vcpus }: Limits): Promise<readonly string[]> {
    const directories = this.#directories.map((directory) => join(directory, uuid));
    for (const directory of directories) {
      await mkdir(directory, { recursive: true });
      const files = await readdir(directory);
      const quota = Math.round(vcpus * CPU_QUOTA_PERIOD_US);
      const limits: Readonly<Record<string, string>> = {
        "memory.max": String(memory * MIB),
        "memory.limit_in_bytes": String(memory * MIB),
        "cpu.max": `${quota} ${CPU_QUOTA_PERIOD_US}`,
        "cpu.cfs_quota_us": String(quota),
      };
      for (const [file, text] of Object.entries(limits))
        if (files.includes(file)) await writeFile(join(directory, file), text);
    }
    return directories;
  }

  /** Creates a probe cgroup, because an existing directory does not prove that limits work. */
  async #isUsable(): Promise<boolean> {
    try {
      for (const directory of this.#directories) {
        await mkdir(directory, { recursive: true });
        // cgroup v1 has no `cgroup.subtree_control`.
        for (const above of [dirname(directory), directory])
          if (await exists(join(above, "cgroup.subtree_control")))
            await delegateControllers(above, "+memory +cpu");
      }
      const created = await this.ensure("probe", { memory: 1024, vcpus: 1 });
      const files = (await Promise.all(created.map((directory) => readdir(directory)))).flat();
      await removeGroups(created);
      return ["memory.max", "memory.limit_in_bytes"].some((file) => files.includes(file));
    } catch {
      return false;
    }
  }
}

/** Returns a cgroup's memory usage excluding inactive file cache, or null if the cgroup is gone. */
export async function cgroupMemoryBytes(directories: readonly string[]): Promise<number | null> {
  for (const directory of directories) {
    for (const file of ["memory.current", "memory.usage_in_bytes"]) {
      const text = await readFile(join(directory, file), "utf8").catch(() => null);
      if (text === null) continue;
      const parts = await readFile(join(directory, "memory.stat"), "utf8").catch(() => "");
      const [, cached = 0] = /^inactive_file (\d+)$/m.exec(parts) ?? [];
      return Math.max(0, Number(text) - Number(cached));
    }
  }
  return null;
}

/**
 * Returns the bytes read and written, or null if no cgroup tracks I/O. Stacked devices (LVM, loop) each count the same
 * bytes, so only the busiest is reported.
 */
export async function cgroupDiskIo(
  directories: readonly string[],
): Promise<{ readonly read: number; readonly written: number } | null> {
  for (const directory of directories) {
    const text = await readFile(join(directory, "io.stat"), "utf8").catch(() => null);
    if (text === null) continue;
    const maxOf = (pattern: RegExp): number =>
      Math.max(0, ...text.matchAll(pattern).map(([, n]) => Number(n)));
    return { read: maxOf(/ rbytes=(\d+)/g), written: maxOf(/ wbytes=(\d+)/g) };
  }
  return null;
}

export async function hasOomKill(directories: readonly string[]): Promise<boolean> {
  for (const directory of directories)
    for (const file of ["memory.events", "memory.oom_control"])
      if (/^oom_kill [1-9]/m.test(await readFile(join(directory, file), "utf8").catch(() => ""))) return true;
  return false;
}

export async function cgroupPids([directory]: readonly string[]): Promise<readonly number[]> {
  if (directory === undefined) return [];
  const text = await readFile(join(directory, "cgroup.procs"), "utf8").catch(() => "");
  return text.match(/\d+/g)?.map(Number) ?? [];
}

/** Returns the CPU seconds used by these cgroups, or null if none of them tracks CPU time. */
export async function cgroupCpuSeconds(directories: readonly string[]): Promise<number | null> {
  for (const directory of directories) {
    const [, us] =
      /^usage_usec (\d+)$/m.exec(await readFile(join(directory, "cpu.stat"), "utf8").catch(() => "")) ?? [];
    if (us !== undefined) return Number(us) / 1e6;
  }
  return null;
}

export async function joinGroups(directories: readonly string[], pid: number): Promise<void> {
  for (const directory of directories) await writeFile(join(directory, "cgroup.procs"), String(pid));
}

/** Removes the cgroups, except those in which a process is still exiting. */
export async function removeGroups(directories: readonly string[]): Promise<void> {
  for (const directory of directories) await rmdir(directory).catch(() => undefined);
}

/** Returns possible cgroup parents: this process's v2 cgroup, or v1, which may coexist with an unused v2. */
function candidateDirectories(mount: string, own: string): readonly (readonly string[])[] {
  const paths = new Map(
    own.split("\n").flatMap((line) => {
      const [, controllers = "", path] = /^\d+:([^:]*):(\/.*)$/.exec(line) ?? [];
      return path === undefined ? [] : controllers.split(",").map((name) => [name, path] as const);
    }),
  );
  const at = (name: string): string[] => {
    const path = paths.get(name);
    // An earlier agent run in this process may have moved it into the agent's leaf cgroup.
    return path === undefined ? [] : [join(mount, name, path.replace(`/${AGENT_LEAF_CGROUP}`, ""), NAME)];
  };
  const v1Directories = [...at("memory"), ...at("cpu")];
  return paths.has("memory") ? [v1Directories] : [at("")];
}
