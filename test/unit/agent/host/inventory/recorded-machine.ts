import { existsSync, readdirSync, readFileSync, statSync } from "node:fs";
import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";

import { LinuxMachine, type Machine, type FilesystemSpace } from "#agent/host/inventory/system-reader.ts";

/**
 * Fake host whose system files are in a temporary directory; the test stubs everything else. Files are read
 * synchronously so that virtual time cannot outrun the disk.
 */
export class RecordedMachine extends LinuxMachine implements AsyncDisposable {
  readonly root: string;
  overrides: Partial<Pick<Machine, "space" | "realPath" | "run" | "addresses" | "cores" | "architecture">>;

  private constructor(root: string, overrides: RecordedMachine["overrides"]) {
    super(root);
    this.root = root;
    this.overrides = overrides;
  }

  static async of(
    files: Readonly<Record<string, string>>,
    overrides: RecordedMachine["overrides"] = {},
  ): Promise<RecordedMachine> {
    const machine = new RecordedMachine(await mkdtemp(join(tmpdir(), "muster-tree-")), overrides);
    await machine.write(files);
    return machine;
  }

  async write(files: Readonly<Record<string, string>>): Promise<void> {
    for (const [path, text] of Object.entries(files)) {
      const file = `${this.root}${path}`;
      await mkdir(dirname(file), { recursive: true });
      await writeFile(file, text);
    }
  }

  override text(path: string): Promise<string | null> {
    const file = `${this.root}${path}`;
    return Promise.resolve(existsSync(file) ? readFileSync(file, "utf8").trimEnd() : null);
  }

  override names(path: string): Promise<readonly string[]> {
    const directory = `${this.root}${path}`;
    return Promise.resolve(existsSync(directory) ? readdirSync(directory) : []);
  }

  override exists(path: string): Promise<boolean> {
    return Promise.resolve(existsSync(`${this.root}${path}`));
  }

  override ageMs(path: string): Promise<number | null> {
    const file = `${this.root}${path}`;
    return Promise.resolve(existsSync(file) ? Date.now() - statSync(file).mtimeMs : null);
  }

  override space(path: string): Promise<FilesystemSpace> {
    return this.overrides.space?.(path) ?? Promise.resolve({ size: 1000, free: 400 });
  }

  override realPath(path: string): Promise<string> {
    return this.overrides.realPath?.(path) ?? Promise.resolve(path);
  }

  override run(file: string, args: readonly string[], deadlineMs: number): Promise<string | null> {
    return this.overrides.run?.(file, args, deadlineMs) ?? Promise.resolve(null);
  }

  override addresses(): ReturnType<Machine["addresses"]> {
    return this.overrides.addresses?.() ?? {};
  }

  override cores(): number {
    return this.overrides.cores?.() ?? 8;
  }

  override architecture(): string {
    return this.overrides.architecture?.() ?? "x86_64";
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await rm(this.root, { recursive: true, force: true });
  }
}

/** Minimal set of system files with which every inventory probe succeeds. */
export const DEFAULT_SYSTEM_FILES = {
  "/proc/cpuinfo": "processor\t: 0\nmodel name\t: Some CPU\nphysical id\t: 0\ncore id\t\t: 0\n",
  "/proc/meminfo": "MemTotal:       1000 kB\nMemFree:         100 kB\nMemAvailable:    600 kB\n",
  "/proc/loadavg": "0.50 0.25 0.10 1/80 11206\n",
  "/proc/uptime": "1234.56 2000.00\n",
  "/proc/sys/kernel/osrelease": "6.1.0-13-amd64\n",
  "/proc/sys/kernel/hostname": "node-1\n",
  "/proc/self/cgroup": "0::/\n",
  "/proc/self/mountinfo": "27 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda1 rw\n",
  "/etc/os-release": 'PRETTY_NAME="Debian GNU/Linux 12 (bookworm)"\nID=debian\nVERSION_ID="12"\n',
} as const;

/** Returns a promise that never settles, like a call into a dead network mount. */
export function never<T>(): Promise<T> {
  return Promise.withResolvers<T>().promise;
}
