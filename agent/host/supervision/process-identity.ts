import { readFileSync } from "node:fs";

import { hasExited, parseProcStat, type ProcStat } from "#shared/lib/proc-stat.ts";

/** Uniquely identifies a process. Pids are reused, so the start time and boot id are included. */
export interface ProcessIdentity {
  readonly pid: number;
  /** Process start time in clock ticks since boot. */
  readonly startTicks: string;
  readonly bootId: string;
  /** The systemd unit, if the process has its own. See agent/ports/privileged.ts. */
  readonly unit?: string;
}

/** Returns null if there is no such process, or it is hidden from this user. */
export function statOf(pid: number): ProcStat | null {
  try {
    return parseProcStat(readFileSync(`/proc/${pid}/stat`, "utf8"));
  } catch {
    return null;
  }
}

let kernelBootId: string | undefined;

/** Returns the unique identity of the process with this pid, or null if there is no such process. */
export function identify(pid: number): ProcessIdentity | null {
  const stat = statOf(pid);
  if (stat === null || hasExited(stat)) return null;
  try {
    kernelBootId ??= readFileSync("/proc/sys/kernel/random/boot_id", "utf8").trim();
    return { pid, startTicks: String(stat.startTicks), bootId: kernelBootId };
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
  const stat = statOf(pid);
  if (stat === null) return null;
  return {
    cpuTicks: stat.cpuTicks,
    isWaiting: stat.state === "R" || stat.state === "D",
    isRunnable: stat.state === "R",
    ...schedulerTimesOf(pid),
  };
}

function schedulerTimesOf(pid: number): Pick<Activity, "runMs" | "waitMs"> {
  try {
    const [runNs = 0, waitNs = 0] = readFileSync(`/proc/${pid}/schedstat`, "utf8").split(" ").map(Number);
    return { runMs: runNs / 1e6, waitMs: waitNs / 1e6 };
  } catch {
    return { runMs: 0, waitMs: 0 };
  }
}
