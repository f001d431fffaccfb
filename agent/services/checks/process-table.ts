import { access, readFile } from "node:fs/promises";

import { listPids, readStats } from "#agent/host/supervision/process-watch.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { ProcStat } from "#shared/lib/proc-stat.ts";
import { sharedQuery } from "./check-interface.ts";

export type ProcessState = Pick<ProcStat, "pid" | "name" | "state">;

export class ProcessTable {
  readonly all: () => Promise<readonly ProcessState[]>;

  constructor(clock: Clock) {
    this.all = sharedQuery(clock, async () => readStats(await listPids()));
  }

  async seesOtherUsers(): Promise<boolean> {
    return access("/proc/1").then(
      () => true,
      () => false,
    );
  }
}

/** Returns a process's argv. Empty for an exited process or a kernel thread. */
export async function argumentsOf(pid: number): Promise<readonly string[]> {
  const text = await readFile(`/proc/${pid}/cmdline`, "utf8").catch(() => "");
  return text === "" ? [] : text.split("\0");
}

/** Reads a process's name and state. Returns null if it does not exist or is hidden from this agent. */
export async function readProcess(pid: number): Promise<ProcessState | null> {
  return (await readStats([pid]))[0] ?? null;
}
