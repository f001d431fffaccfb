import { readdir, readFile } from "node:fs/promises";

import { parseProcStat, type ProcStat } from "#shared/lib/proc-stat.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { uptimeMs } from "./uptime.ts";

/** How often all processes are read. That finds one which took a rejected process's pid between two listings. */
const READ_ALL_EVERY_MS = 60_000;
/** Reads in a batch share the wake-ups of the thread pool, which cost more than they do. */
const BATCH_SIZE = 32;
/** The errors for a process that has exited, or is hidden from this user. */
const ABSENT = new Set(["ENOENT", "ESRCH", "EACCES", "EPERM"]);

export interface ProcessSource {
  /** Where procfs and the cgroup hierarchies are mounted. */
  readonly proc: string;
  readonly cgroups: string;
  readonly uptimeMs: () => number;
}

export const THIS_HOST: ProcessSource = { proc: "/proc", cgroups: "/sys/fs/cgroup", uptimeMs };

/**
 * Follows processes that no cgroup lists. Listing /proc is cheap and reading each process is not, so the watch
 * remembers the ones that its caller has rejected.
 */
export class ProcessWatch {
  readonly #source: ProcessSource;
  #rejected = { pids: new Set<number>(), untilMs: 0 };

  constructor(source = THIS_HOST) {
    this.#source = source;
  }

  /** Offers `select` the processes that it has not rejected before, and returns its choice. Calls may overlap. */
  async update<T extends { readonly pid: number }>(
    select: (candidates: readonly ProcStat[]) => readonly T[] | Promise<readonly T[]>,
  ): Promise<readonly T[]> {
    const { proc } = this.#source;
    const nowMs = this.#source.uptimeMs();
    const rejected =
      nowMs < this.#rejected.untilMs
        ? this.#rejected
        : { pids: new Set<number>(), untilMs: nowMs + READ_ALL_EVERY_MS };
    const listed = new Set(await listPids(proc));
    const selected = await select(await readStats([...listed.difference(rejected.pids)], proc));
    const kept = new Set(selected.map(({ pid }) => pid));
    this.#rejected = { ...rejected, pids: listed.difference(kept) };
    return selected;
  }
}

export async function listPids(proc = THIS_HOST.proc): Promise<readonly number[]> {
  return (await readdir(proc)).map(Number).filter(Number.isInteger);
}

/** Reads those of the processes that exist and are visible. A process's files may block, so it is asynchronous. */
export async function readStats(pids: readonly number[], proc = THIS_HOST.proc): Promise<ProcStat[]> {
  const read = (pid: number): Promise<ProcStat | null> =>
    readFile(`${proc}/${pid}/stat`, "utf8").then(parseProcStat, (error: unknown) => {
      // Any other failure must not pass for an exit.
      if (!ABSENT.has(errorCode(error) ?? "")) throw error;
      return null;
    });
  const all = [];
  for (let at = 0; at < pids.length; at += BATCH_SIZE)
    all.push(...(await Promise.all(pids.slice(at, at + BATCH_SIZE).map(read))));
  return all.filter((stat) => stat !== null);
}
