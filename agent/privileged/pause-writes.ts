import { once } from "node:events";
import { writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { FrozenDisks } from "./pause-disks.ts";
import { StoppedProgram } from "./pause-program.ts";
import { PauseFailure, type PauseOrder, type PauseReport } from "./pause.ts";
import { isAlive } from "./process-status.ts";

// Pauses a workload's writes while the agent copies its disks. It runs outside the workload and the agent, so that the
// pause ends whatever happens to either: when its input closes, when the workload exits, or at the deadline.
//
// Its argument is a `PauseOrder`. Standard input and output are the agent's connection:
// 1. It pauses the workload, and prints a `PauseReport` as a line of JSON.
// 2. After a line of input, it prints a program's directory as a tar archive, and ends the pause.
// 3. It prints a NUL and a second report.
//
// Only tar writes much during the pause, so an agent that does not read cannot block this process.

const [STDOUT, STDERR] = [1, 2];
const POLL_MS = 20;
const ERROR_CHARS_MAX = 400;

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
    const copied = once(process.stdin, "data", { signal });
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

for (const name of ["SIGHUP", "SIGINT", "SIGTERM"])
  process.on(name, () => ended.abort(new Error("the pause was ended by a signal")));
for (const event of ["end", "error"])
  process.stdin.on(event, () => ended.abort(new Error("the agent has gone")));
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
print(STDOUT, `${separator}${JSON.stringify(report)}\n`);
process.exit();
