import { access, constants, mkdir, readdir, readFile, rmdir, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";

import { ASIDE, delegate } from "./delegation.ts";
import type { Limits } from "./driver.ts";

const MIB = 1024 * 1024;
/** The period over which the CPU quota is enforced. */
const PERIOD_US = 100_000;
const NAME = "muster-instances";

/** The cgroup mount point and this process's own cgroup. Overridden in tests. */
interface Place {
  readonly mount: string;
  readonly own: string;
}

/**
 * Control groups for the instances of this host (kernel documentation: admin-guide/cgroup-v2 and cgroup-v1). An instance has one in version 2, and one
 * for each controller in version 1.
 */
export class ControlGroups {
  readonly #folders: readonly string[];

  private constructor(folders: readonly string[]) {
    this.#folders = folders;
  }

  /** Returns null if the agent is not permitted to create cgroups. */
  static async open(place: Partial<Place> = {}): Promise<ControlGroups | null> {
    const { mount = "/sys/fs/cgroup", own = await readFile("/proc/self/cgroup", "utf8").catch(() => "") } =
      place;
    for (const folders of foldersOf(mount, own)) {
      const groups = new ControlGroups(folders);
      if (await groups.#isUsable()) return groups;
    }
    return null;
  }

  /** Creates an instance's cgroups or updates their limits. Returns their directories. */
  async make(uuid: string, { memory, vcpus }: Limits): Promise<readonly string[]> {
    const folders = this.#folders.map((folder) => join(folder, uuid));
    for (const folder of folders) {
      await mkdir(folder, { recursive: true });
      const files = await readdir(folder);
      const quota = Math.round(vcpus * PERIOD_US);
      const limits: Readonly<Record<string, string>> = {
        "memory.max": String(memory * MIB),
        "memory.limit_in_bytes": String(memory * MIB),
        "cpu.max": `${quota} ${PERIOD_US}`,
        "cpu.cfs_quota_us": String(quota),
      };
      for (const [file, text] of Object.entries(limits))
        if (files.includes(file)) await writeFile(join(folder, file), text);
    }
    return folders;
  }

  /** Creates a probe cgroup, because an existing directory does not prove that limits work. */
  async #isUsable(): Promise<boolean> {
    try {
      for (const folder of this.#folders) {
        await mkdir(folder, { recursive: true });
        // cgroup v1 has no `cgroup.subtree_control`.
        for (const above of [dirname(folder), folder])
          if (await isThere(join(above, "cgroup.subtree_control"))) await delegate(above, "+memory +cpu");
      }
      const made = await this.make("probe", { memory: 1024, vcpus: 1 });
      const files = (await Promise.all(made.map((folder) => readdir(folder)))).flat();
      await removeGroups(made);
      return ["memory.max", "memory.limit_in_bytes"].some((file) => files.includes(file));
    } catch {
      return false;
    }
  }
}

/** Returns a cgroup's memory usage excluding inactive file cache, or null if the cgroup is gone. */
export async function memoryIn(folders: readonly string[]): Promise<number | null> {
  for (const folder of folders) {
    for (const file of ["memory.current", "memory.usage_in_bytes"]) {
      const text = await readFile(join(folder, file), "utf8").catch(() => null);
      if (text === null) continue;
      const parts = await readFile(join(folder, "memory.stat"), "utf8").catch(() => "");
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
export async function diskTrafficIn(
  folders: readonly string[],
): Promise<{ readonly read: number; readonly written: number } | null> {
  for (const folder of folders) {
    const text = await readFile(join(folder, "io.stat"), "utf8").catch(() => null);
    if (text === null) continue;
    const most = (form: RegExp): number => Math.max(0, ...text.matchAll(form).map(([, n]) => Number(n)));
    return { read: most(/ rbytes=(\d+)/g), written: most(/ wbytes=(\d+)/g) };
  }
  return null;
}

/** Returns whether the OOM killer has killed a process in these cgroups. */
export async function hasKilledIn(folders: readonly string[]): Promise<boolean> {
  for (const folder of folders)
    for (const file of ["memory.events", "memory.oom_control"])
      if (/^oom_kill [1-9]/m.test(await readFile(join(folder, file), "utf8").catch(() => ""))) return true;
  return false;
}

export async function processesIn([folder]: readonly string[]): Promise<readonly number[]> {
  if (folder === undefined) return [];
  const text = await readFile(join(folder, "cgroup.procs"), "utf8").catch(() => "");
  return text.match(/\d+/g)?.map(Number) ?? [];
}

/** Returns null if none of the cgroups tracks CPU time. */
export async function processorTimeIn(folders: readonly string[]): Promise<number | null> {
  for (const folder of folders) {
    const [, us] =
      /^usage_usec (\d+)$/m.exec(await readFile(join(folder, "cpu.stat"), "utf8").catch(() => "")) ?? [];
    if (us !== undefined) return Number(us) / 1e6;
  }
  return null;
}

export async function joinGroups(folders: readonly string[], pid: number): Promise<void> {
  for (const folder of folders) await writeFile(join(folder, "cgroup.procs"), String(pid));
}

/** Removes the cgroups, except those in which a process is still exiting. */
export async function removeGroups(folders: readonly string[]): Promise<void> {
  for (const folder of folders) await rmdir(folder).catch(() => undefined);
}

/**
 * Returns where cgroups might be created: below this process's own v2 cgroup, or in v1, which may coexist with an
 * unused v2.
 */
function foldersOf(mount: string, own: string): readonly (readonly string[])[] {
  const paths = new Map(
    own.split("\n").flatMap((line) => {
      const [, controllers = "", path] = /^\d+:([^:]*):(\/.*)$/.exec(line) ?? [];
      return path === undefined ? [] : controllers.split(",").map((name) => [name, path] as const);
    }),
  );
  const at = (name: string): string[] => {
    const path = paths.get(name);
    // An earlier agent run in this process may have moved it into the agent's leaf cgroup.
    return path === undefined ? [] : [join(mount, name, path.replace(`/${ASIDE}`, ""), NAME)];
  };
  const first = [...at("memory"), ...at("cpu")];
  return paths.has("memory") ? [first] : [at("")];
}

async function isThere(path: string): Promise<boolean> {
  return access(path, constants.F_OK).then(
    () => true,
    () => false,
  );
}
