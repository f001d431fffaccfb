import { close, existsSync, open, read, readFileSync } from "node:fs";
import { readdir } from "node:fs/promises";
import { promisify } from "node:util";

import { errorCode } from "#shared/lib/system-error-code.ts";
import { uptimeMs } from "./uptime.ts";

/** Page size assumed for /proc/PID/stat. Some ARM kernels use larger pages, so memory is under-reported there. */
const PAGE_BYTES = 4096;
const TICKS_PER_S = 100;
/** A process appears in /proc a moment after it gets its pid, so an absent pid is probed until it is this old. */
const SETTLE_MS = 500;
/** When /proc is listed, this many of the latest pids may still be about to appear. */
const UNSETTLED_PIDS = 100;
/** After more forks than this, /proc is listed instead. It is too few for pids to wrap around unnoticed. */
const FORKS_MAX = 5000;
/** Reads in a batch share the wake-ups of the thread pool, which cost more than they do. */
const BATCH_SIZE = 32;
const STAT_BYTES_MAX = 2048;
/** The errors for a process that has exited, or is hidden from this user. */
const ABSENT = new Set(["ENOENT", "ESRCH", "EACCES", "EPERM"]);

const [openFile, readBytes, closeFile] = [promisify(open), promisify(read), promisify(close)];

export interface ProcessStats {
  readonly pid: number;
  readonly parent: number;
  /** PID of the session leader. */
  readonly session: number;
  readonly bytes: number;
  /** CPU time, including that of reaped children. */
  readonly seconds: number;
}

/** How far the kernel's allocation of pids had come at some time. */
interface Cursor {
  readonly lastPid: number;
  readonly forks: number;
}

export interface ProcessSource {
  /** Where procfs is mounted. */
  readonly proc: string;
  readonly uptimeMs: () => number;
}

/**
 * Follows some of the machine's processes without reading all others again and again. The kernel allocates pids in
 * ascending order, so the processes that are new since a given time have the pids after the last one of that time.
 * Unlike `/proc/PID/task/TID/children`, which some kernels lack, this also finds those whose parent has exited.
 */
export class ProcessWatch {
  readonly #source: ProcessSource;
  /** Each process up to `cursor` has been kept or rejected, unless its pid is `absent` (with the time since when). */
  #state: {
    readonly cursor: Cursor | null;
    readonly kept: readonly number[];
    readonly absent: ReadonlyMap<number, number>;
  } = { cursor: null, kept: [], absent: new Map() };

  constructor(source: ProcessSource = { proc: "/proc", uptimeMs }) {
    this.#source = source;
  }

  /**
   * Offers `select` the processes that it returned last time and those that are new, or at first all, and returns its
   * choice. Calls may overlap.
   */
  async update<T extends { readonly pid: number }>(
    select: (candidates: readonly ProcessStats[]) => readonly T[] | Promise<readonly T[]>,
  ): Promise<readonly T[]> {
    const { proc } = this.#source;
    const before = this.#state;
    const [cursor, nowMs] = [this.#readCursor(), this.#source.uptimeMs()];
    const allocated = pidsBetween(before.cursor, cursor);
    const latest = allocated ?? pidsUpTo(cursor?.lastPid ?? 0, UNSETTLED_PIDS);
    const pids = new Set(before.kept);
    const absent = new Map<number, number>();
    for (const [pid, sinceMs] of [...before.absent, ...latest.map((pid) => [pid, nowMs] as const)]) {
      if (existsSync(`${proc}/${pid}`)) pids.add(pid);
      else if (nowMs - sinceMs < SETTLE_MS) absent.set(pid, sinceMs);
    }
    const selected = await select(await readAll(proc, allocated === null ? await listPids(proc) : [...pids]));
    this.#state = { cursor, kept: selected.map(({ pid }) => pid), absent };
    return selected;
  }

  /** Returns null in a sandbox that does not report the last pid or the forks. */
  #readCursor(): Cursor | null {
    const numberIn = (file: string, pattern: RegExp): number => {
      try {
        return Number(pattern.exec(readFileSync(`${this.#source.proc}/${file}`, "latin1"))?.[1] ?? 0);
      } catch {
        return 0;
      }
    };
    // Every kernel has `loadavg`, but a container may be shown an imitation of it.
    const lastPid = numberIn("sys/kernel/ns_last_pid", /(\d+)/) || numberIn("loadavg", / (\d+)$/m);
    const forks = numberIn("stat", /^processes (\d+)$/m);
    return lastPid === 0 || forks === 0 ? null : { lastPid, forks };
  }
}

export async function listPids(proc = "/proc"): Promise<readonly number[]> {
  return (await readdir(proc)).map(Number).filter(Number.isInteger);
}

/** Returns the pids that were allocated between two cursors, or null if they are unknown or too many. */
function pidsBetween(from: Cursor | null, to: Cursor | null): readonly number[] | null {
  if (from === null || to === null) return null;
  const length = to.lastPid - from.lastPid;
  if (length < 0 || Math.max(length, to.forks - from.forks) > FORKS_MAX) return null;
  return pidsUpTo(to.lastPid, length);
}

function pidsUpTo(lastPid: number, count: number): readonly number[] {
  return Array.from({ length: Math.min(count, lastPid) }, (_, at) => lastPid - at);
}

async function readAll(proc: string, pids: readonly number[]): Promise<readonly ProcessStats[]> {
  const all = [];
  for (let at = 0; at < pids.length; at += BATCH_SIZE)
    all.push(...(await Promise.all(pids.slice(at, at + BATCH_SIZE).map((pid) => readStats(proc, pid)))));
  return all.filter((stats) => stats !== null);
}

/** Reads a short file at less than half the cost of `readFile`. A process's files may block, so it is asynchronous. */
async function readShortFile(path: string): Promise<string> {
  const fd = await openFile(path, "r");
  try {
    const { buffer, bytesRead } = await readBytes(
      fd,
      Buffer.allocUnsafe(STAT_BYTES_MAX),
      0,
      STAT_BYTES_MAX,
      0,
    );
    return buffer.toString("latin1", 0, bytesRead);
  } finally {
    await closeFile(fd);
  }
}

/** Parses `/proc/PID/stat` (proc(5)). Returns null if there is no such process, or if the pid is a further thread's. */
async function readStats(proc: string, pid: number): Promise<ProcessStats | null> {
  const stat = await readShortFile(`${proc}/${pid}/stat`).catch((error: unknown) => {
    // Any other failure must not pass for an exit, because the process would never be looked at again.
    if (!ABSENT.has(errorCode(error) ?? "")) throw error;
    return "";
  });
  const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  const exitSignal = fields[35];
  if (stat === "" || exitSignal === "-1") return null;
  return {
    pid,
    parent: Number(fields[1]),
    session: Number(fields[3]),
    bytes: Number(fields[21]) * PAGE_BYTES,
    seconds: fields.slice(11, 15).reduce((sum, ticks) => sum + Number(ticks), 0) / TICKS_PER_S,
  };
}
