import { readFileSync } from "node:fs";

/** Uniquely identifies a process. Pids are reused, so the start time and boot id are included. */
export interface ProcessIdentity {
  readonly pid: number;
  /** Process start time in clock ticks since boot. */
  readonly startTicks: string;
  readonly bootId: string;
  /** The systemd unit, if the process has its own. See agent/ports/privileged.ts. */
  readonly unit?: string;
}

/** Parses the start time in `/proc/PID/stat` (proc(5)); null after the exit. The name may hold any character. */
export function startTicksIn(stat: string): string | null {
  const [state, ...fields] = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  // The state is the main thread's. The process keeps its sockets and locks until the other threads have exited too.
  const hasExited = (state === "Z" || state === "X") && Number(fields[16]) <= 1;
  return hasExited ? null : (fields[18] ?? null);
}

let kernelBootId: string | undefined;

/** Returns the unique identity of the process with this pid, or null if there is no such process. */
export function identify(pid: number): ProcessIdentity | null {
  try {
    const startTicks = startTicksIn(readFileSync(`/proc/${pid}/stat`, "utf8"));
    kernelBootId ??= readFileSync("/proc/sys/kernel/random/boot_id", "utf8").trim();
    return startTicks === null ? null : { pid, startTicks, bootId: kernelBootId };
  } catch {
    return null;
  }
}

/**
 * Returns an id for the current boot. Includes PID 1's start time if visible, since a container can restart without a
 * host reboot.
 */
export function currentBoot(): string {
  const machine = identify(process.pid)?.bootId ?? "";
  const first = identify(1)?.startTicks ?? "";
  return `${machine} ${first}`.trimEnd();
}

/** Returns whether an earlier `currentBoot` value, or a bare kernel boot id, matches the current boot. */
export function isThisBoot(boot: string): boolean {
  return currentBoot().startsWith(boot);
}

export function isAlive({ pid, startTicks, bootId }: ProcessIdentity): boolean {
  const now = identify(pid);
  return now?.startTicks === startTicks && now.bootId === bootId;
}

/** Returns the dedicated uid of an isolated process. Null if it is not isolated or has exited. */
export function ownUserOf({ pid, unit }: ProcessIdentity): number | null {
  if (unit === undefined) return null;
  try {
    const [, uid] = /^Uid:\t(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, "utf8")) ?? [];
    return uid === undefined ? null : Number(uid);
  } catch {
    return null;
  }
}

export interface Activity {
  readonly cpuTicks: number;
  /** Whether the process is running, or waiting for a CPU or the disk. */
  readonly isWaiting: boolean;
  /** Whether the process is running, or waiting for a CPU. */
  readonly isRunnable: boolean;
  /**
   * The main thread's total time on a CPU, and in the queue for one until it last ran. Zero without scheduler
   * statistics. Unlike the ticks, `runMs` rises each time that an idle database wakes.
   */
  readonly runMs: number;
  readonly waitMs: number;
}

export function activityOf(pid: number): Activity | null {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, "utf8");
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    return {
      cpuTicks: Number(fields[11]) + Number(fields[12]),
      isWaiting: fields[0] === "R" || fields[0] === "D",
      isRunnable: fields[0] === "R",
      ...schedulerTimesOf(pid),
    };
  } catch {
    return null;
  }
}

function schedulerTimesOf(pid: number): Pick<Activity, "runMs" | "waitMs"> {
  try {
    const [runNs = 0, waitNs = 0] = readFileSync(`/proc/${pid}/schedstat`, "utf8").split(" ").map(Number);
    return { runMs: runNs / 1e6, waitMs: waitNs / 1e6 };
  } catch {
    return { runMs: 0, waitMs: 0 };
  }
}
