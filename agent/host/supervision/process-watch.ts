import { existsSync, readFileSync } from "node:fs";
import { readdir, readFile } from "node:fs/promises";

import { errorCode } from "#shared/lib/system-error-code.ts";
import { uptimeMs } from "./uptime.ts";

/** Page size assumed for /proc/PID/stat. Some ARM kernels use larger pages, so memory is under-reported there. */
const PAGE_BYTES = 4096;
const TICKS_PER_S = 100;
/** A process appears in /proc a moment after it gets its pid, so each pid is probed again after at least this long. */
const SETTLE_MS = 500;
/** After more forks than this, /proc is listed instead. It is too few for pids to wrap around unnoticed. */
const FORKS_MAX = 5000;
/** The errors for a process that has exited, or is hidden from this user. */
const ABSENT = new Set(["ENOENT", "ESRCH", "EACCES", "EPERM"]);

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
  readonly atMs: number;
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
  /** `kept` covers all pids up to `settled`. `pending` replaces `settled` once it is old enough. */
  #state: {
    readonly kept: readonly number[];
    readonly settled: Cursor | null;
    readonly pending: Cursor | null;
  } = { kept: [], settled: null, pending: null };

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
    const { kept, settled, pending } = this.#state;
    const now = this.#readCursor();
    const fresh = pidsBetween(settled, now)?.filter((pid) => existsSync(`${proc}/${pid}`));
    const candidates = [];
    for (const pid of fresh === undefined ? await listPids(proc) : new Set([...kept, ...fresh])) {
      const stats = await readStats(proc, pid);
      if (stats !== null) candidates.push(stats);
    }
    const selected = await select(candidates);
    const hasSettled = now === null || pending === null || now.atMs - pending.atMs >= SETTLE_MS;
    this.#state = {
      kept: selected.map(({ pid }) => pid),
      ...(hasSettled ? { settled: pending, pending: now } : { settled, pending }),
    };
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
    return lastPid === 0 || forks === 0 ? null : { lastPid, forks, atMs: this.#source.uptimeMs() };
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
  return Array.from({ length }, (_, at) => from.lastPid + 1 + at);
}

/** Parses `/proc/PID/stat` (proc(5)). Returns null if there is no such process, or if the pid is a further thread's. */
async function readStats(proc: string, pid: number): Promise<ProcessStats | null> {
  const stat = await readFile(`${proc}/${pid}/stat`, "utf8").catch((error: unknown) => {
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
