import { access, readFile } from "node:fs/promises";

import { listPids } from "#agent/host/supervision/process-watch.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { sharedQuery } from "./check-interface.ts";

export interface ProcessState {
  readonly pid: number;
  /** Main thread name, which defaults to the program name. The kernel truncates it to 15 bytes. */
  readonly name: string;
  /** Process state code from proc(5), such as `R`, `S`, `T` or `Z`. */
  readonly state: string;
}

export class ProcessTable {
  readonly all: () => Promise<readonly ProcessState[]>;

  constructor(clock: Clock) {
    this.all = sharedQuery(clock, readAll);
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

async function readAll(): Promise<readonly ProcessState[]> {
  const found: ProcessState[] = [];
  for (const pid of await listPids()) {
    const process = await readProcess(pid);
    if (process !== null) found.push(process);
  }
  return found;
}

/** Reads a process's name and state. Returns null if it does not exist or is hidden from this agent. */
export async function readProcess(pid: number): Promise<ProcessState | null> {
  try {
    const stat = await readFile(`/proc/${pid}/stat`, "utf8");
    // The process name, in parentheses, may contain any character.
    const end = stat.lastIndexOf(")");
    return { pid, name: stat.slice(stat.indexOf("(") + 1, end), state: stat.charAt(end + 2) };
  } catch {
    return null;
  }
}
