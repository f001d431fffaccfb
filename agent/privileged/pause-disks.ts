import { spawn } from "node:child_process";
import { once } from "node:events";
import { constants, fstatSync, openSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { endedByAnother, PauseFailure, type PauseOrder } from "./pause.ts";
import { allProcesses, readProcFile, withDescendants } from "./process-status.ts";

const FSFREEZE = "/sbin/fsfreeze";
/** fsfreeze(8) has one exit code for all errors. This is the text of `EBUSY`: the disk is frozen already. */
const BUSY = /resource busy/i;
/** A host that is short of memory or pids may be unable to run fsfreeze for a while. */
const THAW = { attemptsMax: 3000, everyMs: 200 };
const LOOP_MAJOR = 7;
/** A line of proc_pid_mountinfo(5) with a disk that container.sh has mounted: its mount point and file system. */
const DISK_MOUNT = /^\d+ \d+ \S+ \S+ (\/run\/disk\d+) .*? - (\S+) /gm;

type Order = Extract<PauseOrder, { disks: number }>;

/** Pauses a container by freezing its file systems, which leaves them clean. This needs root. */
export class FrozenDisks {
  readonly #order: Order;
  /** Descriptors of the disks' root directories. Through these, a disk can be thawed even after the container's exit. */
  #disks: readonly number[] = [];
  readonly #frozen: number[] = [];

  constructor(order: Order) {
    this.#order = order;
  }

  /** Freezing blocks writers while it flushes, so most is flushed before. */
  async prepare(): Promise<void> {
    this.#disks = openDisks(this.#order);
    for (const disk of this.#disks) await runOn(disk, "sync", "--file-system");
  }

  /** One disk after the other is consistent: no write to a later one can depend on a blocked write to an earlier one. */
  async begin(signal: AbortSignal): Promise<void> {
    for (const disk of this.#disks) {
      signal.throwIfAborted();
      const { code, errors } = await runOn(disk, FSFREEZE, "--freeze");
      const isFrozen = code === 0 || BUSY.test(errors);
      // An fsfreeze that was killed may have done its work.
      if (isFrozen || code === null) this.#frozen.push(disk);
      if (!isFrozen) throw new Error(`a disk cannot be frozen: ${errors.trim() || "fsfreeze was killed"}`);
    }
  }

  async resume(): Promise<void> {
    const wereFrozen = await Promise.all(this.#frozen.map(thaw));
    if (wereFrozen.includes(false)) throw endedByAnother();
  }
}

/** Thaws those of a container's disks that are frozen. */
export async function thawContainer(pid: number): Promise<void> {
  await Promise.all(openDisks({ pid, disks: 0 }).map(thaw));
}

/** Returns whether the disk was still frozen. */
async function thaw(disk: number): Promise<boolean> {
  for (let attempt = 0; attempt < THAW.attemptsMax; attempt += 1) {
    const { code } = await runOn(disk, FSFREEZE, "--unfreeze").catch(() => ({ code: null }));
    if (code !== null) return code === 0;
    await sleep(THAW.everyMs);
  }
  return false;
}

/** Opens the disks in the mount namespace of the first of the container's processes that has any. An overlay is skipped. */
function openDisks({ pid: main, disks: count }: Pick<Order, "pid" | "disks">): number[] {
  for (const pid of withDescendants([main], allProcesses())) {
    const mounts = readProcFile(`${pid}/mountinfo`).matchAll(DISK_MOUNT);
    // A later mount at the same path covers the earlier one.
    const types = new Map(mounts.map(([, path = "", type]) => [path, type] as const));
    if (types.size === 0) continue;
    if (types.size < count) break;
    return [...types].filter(([, type]) => type === "ext4").map(([path]) => openDisk(pid, path));
  }
  throw new PauseFailure("interrupted", "the container has not mounted its disks");
}

/** Only a loop device is accepted, so that no file system of the host is ever frozen. */
function openDisk(pid: number, path: string): number {
  const { O_RDONLY, O_DIRECTORY, O_NOFOLLOW } = constants;
  const disk = openSync(`/proc/${pid}/root${path}`, O_RDONLY | O_DIRECTORY | O_NOFOLLOW);
  const major = (fstatSync(disk).dev >> 8) & 0xfff;
  if (major !== LOOP_MAJOR) throw new Error(`${path} is not a container's disk`);
  return disk;
}

/** Runs a program with an open directory as its last argument. The code is null if it was killed. */
async function runOn(directory: number, program: string, option: string) {
  const child = spawn(program, [option, "/proc/self/fd/3"], {
    stdio: ["ignore", "ignore", "pipe", directory],
  });
  let errors = "";
  child.stderr?.setEncoding("utf8").on("data", (text: string) => (errors += text));
  const [code] = (await once(child, "close")) as [number | null];
  return { code, errors };
}
