import { existsSync, readdirSync, readFileSync } from "node:fs";
import { access, readdir, readFile, realpath, stat } from "node:fs/promises";
import os from "node:os";

import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import { runTool } from "#agent/lib/run-tool.ts";

/** Size and free space of a filesystem, in bytes. */
export interface FilesystemSpace {
  readonly size: number;
  /** Bytes available to an unprivileged process (`bavail`). */
  readonly free: number;
}

/** The OS access that inventory probes need. Tests substitute a recorded file tree. */
export interface Machine {
  /** Reads a file under /proc, /sys, /etc or /run, without its final newline; null if unreadable. */
  text(path: string): Promise<string | null>;
  /** Lists a directory; empty if it is missing. */
  names(path: string): Promise<readonly string[]>;
  exists(path: string): Promise<boolean>;
  /** Returns the wall-clock time since a file was last modified; null if it is missing. */
  ageMs(path: string): Promise<number | null>;
  /** Returns a filesystem's size and free space. May never resolve: a dead network mount blocks in the kernel. */
  space(path: string): Promise<FilesystemSpace>;
  /** Resolves a path's symlinks. May hang forever on a dead network mount. Rejects if the path does not exist. */
  realPath(path: string): Promise<string>;
  /** Returns a command's output; null if the command is missing, fails or times out. */
  run(file: string, args: readonly string[], deadlineMs: number): Promise<string | null>;
  addresses(): Readonly<Record<string, readonly os.NetworkInterfaceInfo[] | undefined>>;
  /** Logical cores under this process's affinity. */
  cores(): number;
  /** CPU architecture as printed by `uname -m`. */
  architecture(): string;
}

/**
 * Whether the kernel serves this path from memory, so that a synchronous read beats a thread pool round trip. Excludes
 * files on disk and those for which a driver may query its device.
 */
function isInMemory(path: string): boolean {
  return /^\/(proc|run|sys)\//.test(path) && !path.endsWith("/speed");
}

/** Gives inventory probes access to the real Linux host, or to a recorded file tree below `root`. */
export class LinuxMachine implements Machine {
  readonly #root: string;

  constructor(root = "") {
    this.#root = root;
  }

  async text(path: string): Promise<string | null> {
    try {
      const file = `${this.#root}${path}`;
      const text = isInMemory(path) ? readFileSync(file, "utf8") : await readFile(file, "utf8");
      return text.replace(/\n$/, "");
    } catch {
      return null; // The file is absent on this kernel or forbidden, or its device has no such value (EINVAL).
    }
  }

  async names(path: string): Promise<readonly string[]> {
    try {
      const directory = `${this.#root}${path}`;
      return isInMemory(path) ? readdirSync(directory) : await readdir(directory);
    } catch {
      return [];
    }
  }

  async exists(path: string): Promise<boolean> {
    const file = `${this.#root}${path}`;
    if (isInMemory(path)) return existsSync(file);
    try {
      await access(file);
      return true;
    } catch {
      return false;
    }
  }

  async ageMs(path: string): Promise<number | null> {
    try {
      return Date.now() - (await stat(`${this.#root}${path}`)).mtimeMs;
    } catch {
      return null;
    }
  }

  async space(path: string): Promise<FilesystemSpace> {
    const { totalBytes: size, freeBytes: free } = await readDiskSpace(path);
    return { size, free };
  }

  realPath(path: string): Promise<string> {
    return realpath(path);
  }

  async run(file: string, args: readonly string[], deadlineMs: number): Promise<string | null> {
    return runTool([file, ...args], { timeout: deadlineMs, killSignal: "SIGKILL" }).then(
      ({ stdout }) => stdout,
      () => null,
    );
  }

  addresses(): Readonly<Record<string, readonly os.NetworkInterfaceInfo[] | undefined>> {
    return os.networkInterfaces();
  }

  cores(): number {
    return os.availableParallelism();
  }

  architecture(): string {
    return os.machine();
  }
}
