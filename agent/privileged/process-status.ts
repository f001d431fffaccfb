import { readdirSync, readFileSync } from "node:fs";

/** Fields of `/proc/PID/status`; see proc_pid_status(5). */
export interface ProcessStatus {
  readonly pid: number;
  readonly parent: number;
  readonly session: number;
  /** The real user ID. */
  readonly user: number;
}

/** The states of a thread that has exited, and of one that is stopped or traced. */
const EXITED = ["Z", "X"];
const STOPPED = ["T", "t"];

/** Returns an empty text for a process that has exited. */
export function readProcFile(path: string): string {
  return unlessGone(() => readFileSync(`/proc/${path}`, "utf8"), "");
}

export function allProcesses(): ProcessStatus[] {
  return numbersIn("/proc").flatMap((pid) => {
    const status = readProcFile(`${pid}/status`);
    if (status === "") return [];
    const number = (name: string): number => Number(fieldOf(status, name));
    return { pid, parent: number("PPid"), session: number("NSsid"), user: number("Uid") };
  });
}

/** Returns these processes and their descendants, parents first. */
export function withDescendants(pids: readonly number[], all: readonly ProcessStatus[]): number[] {
  const children = Map.groupBy(all, ({ parent }) => parent);
  const found = new Set(pids);
  // The loop also visits what it adds.
  for (const pid of found) for (const child of children.get(pid) ?? []) found.add(child.pid);
  return [...found];
}

export function isAlive(pid: number): boolean {
  const state = fieldOf(readProcFile(`${pid}/status`), "State");
  return state !== undefined && !EXITED.includes(state);
}

export function hasRunningThread(pid: number): boolean {
  return numbersIn(`/proc/${pid}/task`).some((thread) => {
    const state = fieldOf(readProcFile(`${pid}/task/${thread}/status`), "State");
    return state !== undefined && !EXITED.includes(state) && !STOPPED.includes(state);
  });
}

/** Returns the first word of a field. A process's name cannot imitate one, because the kernel escapes its newlines. */
function fieldOf(status: string, name: string): string | undefined {
  const line = status.split("\n").find((one) => one.startsWith(`${name}:`));
  return line?.split(/\s+/)[1];
}

function numbersIn(directory: string): number[] {
  return unlessGone(() => readdirSync(directory), [])
    .map(Number)
    .filter(Number.isInteger);
}

function unlessGone<T>(read: () => T, gone: T): T {
  try {
    return read();
  } catch {
    return gone;
  }
}
