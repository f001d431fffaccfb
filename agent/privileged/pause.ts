import { fileURLToPath } from "node:url";

import type { PauseTarget } from "#agent/ports/privileged.ts";

// What the agent and the root helper know about the program pause-writes.ts: its command and its reports.

const PROGRAM = fileURLToPath(new URL("./pause-writes.ts", import.meta.url));
const RESUMER = fileURLToPath(new URL("./resume-writes.ts", import.meta.url));

export type PauseOrder = PauseTarget & {
  /** The longest that writes may pause. */
  readonly seconds: number;
  /** The workload's main process. */
  readonly pid: number;
  /** The user of the workload's unit, if it has one. */
  readonly user: number | null;
};

/** `too_long`: the deadline has passed. `interrupted`: an attempt a moment later may succeed. */
type FailureKind = "too_long" | "interrupted";

/** The program reports twice: when the pause has begun, and when it has ended. A failure is its last report. */
export interface PauseReport {
  /** How long writes have been paused. */
  readonly pausedMs?: number;
  readonly error?: string;
  readonly kind?: FailureKind;
}

export class PauseFailure extends Error {
  readonly kind: FailureKind;

  constructor(kind: FailureKind, message: string) {
    super(message);
    this.kind = kind;
  }
}

/** For example, the pause of an aborted backup may have resumed the same workload. */
export const endedByAnother = (): PauseFailure =>
  new PauseFailure("interrupted", "another process has ended the pause");

export function pauseCommand(
  target: PauseTarget & { readonly seconds: number },
  pid: number,
  user: number | null,
): readonly [string, ...string[]] {
  const what = "home" in target ? { home: target.home } : { disks: target.disks };
  const order: PauseOrder = { ...what, seconds: target.seconds, pid, user };
  return [process.execPath, PROGRAM, JSON.stringify(order)];
}

/** Returns the command that ends a pause whose program cannot. Its arguments need no quoting in a unit. */
export function resumeCommand(target: PauseTarget, pid: number, user: number | null): readonly string[] {
  const kind = "home" in target ? "program" : "container";
  return [process.execPath, RESUMER, kind, String(pid), ...(user === null ? [] : [String(user)])];
}
