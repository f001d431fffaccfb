import { execFile } from "node:child_process";
import { once } from "node:events";
import { writeSync } from "node:fs";
import { Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

import { FrozenDisks } from "./pause-disks.ts";
import { StoppedProgram } from "./pause-program.ts";
import { PauseFailure, resumeCommand, type PauseOrder, type PauseReport } from "./pause.ts";
import { isAlive } from "./process-status.ts";
import { HEARTBEAT_MS, STALL_S, startStallGuard, type StallGuard } from "./stall-guard.ts";

// Pauses a workload's writes while the agent copies its disks. It runs outside the workload and the agent, so that the
// pause ends whatever happens to either: when its input closes or falls silent, when the workload exits, or at the
// deadline. If this process is killed or stalls, resume-writes.ts ends the pause.
//
// Its argument is a `PauseOrder`. Standard input and output are the agent's connection:
// 1. It pauses the workload, and prints a `PauseReport` as a line of JSON. From then on, the agent sends heartbeats.
// 2. After a newline, it prints a program's directory as a tar archive, and ends the pause.
// 3. It prints a NUL and a second report, and closes its output.
//
// Only tar writes much during the pause, so an agent that does not read cannot block this process.

const [STDOUT, STDERR] = [1, 2];
const POLL_MS = 20;
const ERROR_CHARS_MAX = 400;
/** How long the input stays open for a silent agent after the pause. A failed write would cost it the last report. */
const LINGER_MS = 60_000;

/** A way to pause a workload. Only `resume` ignores the signal that ends the pause. */
interface Pause {
  /** Does what needs no pause. */
  prepare?(): Promise<void>;
  begin(signal: AbortSignal): Promise<void>;
  /** Runs once the agent has copied the disks. */
  finish?(signal: AbortSignal): Promise<void>;
  /** Undoes as much as `begin` has done. */
  resume(): Promise<void>;
}

const order = JSON.parse(process.argv[2] ?? "") as PauseOrder;
const ended = new AbortController();

function requireWorkload(): void {
  if (!isAlive(order.pid)) ended.abort(new PauseFailure("interrupted", "the instance has stopped"));
}

async function watchWorkload(): Promise<void> {
  for (; !ended.signal.aborted; await sleep(POLL_MS)) requireWorkload();
}

function print(descriptor: number, text: string): void {
  try {
    writeSync(descriptor, text);
  } catch {
    // The reader has gone. If that is the agent, the end of the input ends the pause.
  }
}

/** Has this process killed if it stalls, and the workload resumed if it is killed. In a unit, systemd does both. */
function guardItself(): StallGuard | null {
  if (order.user === null)
    return startStallGuard('read -t 0 || kill -KILL $PPID; "$@"', resumeCommand(order, order.pid, null));
  const heartbeat = [`WATCHDOG_USEC=${STALL_S * 1e6}`, "WATCHDOG=1"];
  // If the heartbeats fail, systemd ends the pause.
  const notify = (): void => void execFile("systemd-notify", heartbeat, () => undefined);
  notify();
  setInterval(notify, HEARTBEAT_MS);
  return null;
}

/** Calls `onSilence` when the agent has sent nothing for that long. */
function whenSilentFor(ms: number, onSilence: () => void): void {
  const timer = setTimeout(onSilence, ms);
  process.stdin.on("data", () => timer.refresh());
}

async function untilCopied(signal: AbortSignal): Promise<void> {
  const stalled = new PauseFailure("interrupted", "the agent has stalled");
  whenSilentFor(STALL_S * 1000, () => ended.abort(stalled));
  process.stdin.on("data", (chunk: Buffer) => chunk.includes("\n") && process.stdin.emit("copied"));
  await once(process.stdin, "copied", { signal });
}

/** Returns the duration of the pause. The workload runs again in any case. */
async function pauseUntilCopied(pause: Pause, onPaused: (pausedMs: number) => void): Promise<number> {
  const { signal } = ended;
  requireWorkload();
  signal.throwIfAborted();
  await pause.prepare?.();
  const startMs = performance.now();
  const tooLong = new PauseFailure("too_long", `the pause has lasted ${order.seconds} s`);
  setTimeout(() => ended.abort(tooLong), order.seconds * 1000);
  void watchWorkload();
  try {
    await pause.begin(signal);
    const copied = untilCopied(signal);
    onPaused(performance.now() - startMs);
    await copied;
    await pause.finish?.(signal);
    requireWorkload();
    signal.throwIfAborted();
  } finally {
    await pause.resume();
  }
  return performance.now() - startMs;
}

function reportOf(thrown: unknown): PauseReport {
  // Whatever has ended the pause is the cause of any other error.
  const cause = (ended.signal.reason ?? thrown) as Error;
  const error = cause.message.slice(0, ERROR_CHARS_MAX);
  return cause instanceof PauseFailure ? { error, kind: cause.kind } : { error };
}

const dismissed = Promise.withResolvers<void>();
function dismiss(reason: string): void {
  ended.abort(new Error(reason));
  dismissed.resolve();
}

for (const name of ["SIGHUP", "SIGINT", "SIGTERM"])
  process.on(name, () => dismiss("the pause was ended by a signal"));
for (const event of ["end", "error"]) process.stdin.on(event, () => dismiss("the agent has gone"));
const guard = guardItself();
// The root helper waits for this line.
print(STDERR, "begun\n");

let separator = "";
const report = await pauseUntilCopied(
  "home" in order ? new StoppedProgram(order) : new FrozenDisks(order),
  (pausedMs) => {
    print(STDOUT, `${JSON.stringify({ pausedMs } satisfies PauseReport)}\n`);
    separator = "\0";
  },
).then((pausedMs): PauseReport => ({ pausedMs }), reportOf);
await guard?.release();
print(STDOUT, `${separator}${JSON.stringify(report)}\n`);
const output = new Socket({ fd: STDOUT, readable: false }).on("error", dismissed.resolve);
output.end();
whenSilentFor(LINGER_MS, dismissed.resolve);
await dismissed.promise;
process.exit();
