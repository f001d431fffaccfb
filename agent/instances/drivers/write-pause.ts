import { spawn } from "node:child_process";
import { addAbortSignal, type Readable, type Writable } from "node:stream";

import { sendPrivileged } from "#agent/host/supervision/root-helper-client.ts";
import { childEnvironment } from "#agent/lib/child-environment.ts";
import type { PauseRequest, PauseTarget, PrivilegedResponse } from "#agent/ports/privileged.ts";
import { pauseCommand } from "#agent/privileged/pause.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { SnapshotInterrupted } from "./snapshot-interrupted.ts";

// The agent's end of agent/privileged/pause.pl.

const MESSAGE_BYTES_MAX = 1024;
/** The script's errors that an attempt a moment later does not have. */
const PASSING_ERRORS = new Set([
  "the instance has stopped",
  "the container has not mounted its disks",
  "another process has ended the pause",
]);

/** Writes would have to pause, or have paused, for longer than allowed. */
export class PauseTooLong extends Error {
  constructor(seconds: number) {
    super(
      `its writes would pause for more than ${seconds} s; raise instances_backup_pause_s, or put instances_path on XFS or Btrfs`,
    );
  }
}

export type PauseOptions = PauseTarget & { readonly seconds: number; readonly signal: AbortSignal };

/** Disposing it ends the pause. */
export interface WritePause extends Disposable {
  /**
   * Passes a program's directory to `write` as a tar archive, and ends the pause. Returns its duration in milliseconds.
   * Rejects if it had ended before, which makes the copies inconsistent.
   */
  finish(write: (chunk: Buffer) => Promise<unknown>): Promise<number>;
}

export function pauseUnit(unit: string, { signal, ...target }: PauseOptions): Promise<WritePause> {
  const request: PauseRequest = { do: "pause", unit, ...target };
  const connection = sendPrivileged(request);
  return begin({ input: connection, output: connection }, signal);
}

export function pauseProcess(pid: number, options: PauseOptions): Promise<WritePause> {
  const [program, ...args] = pauseCommand(options, pid, null);
  // The script must end the pause even if the agent's process group is killed.
  const child = spawn(program, args, {
    detached: true,
    stdio: ["pipe", "pipe", "ignore"],
    env: childEnvironment("tool"),
  });
  child.once("error", (error) => child.stdout.destroy(error));
  child.stdin.on("error", () => undefined); // The script's output says why it has ended.
  return begin({ input: child.stdin, output: child.stdout }, options.signal);
}

async function begin(
  { input, output }: { readonly input: Writable; readonly output: Readable },
  signal: AbortSignal,
): Promise<WritePause> {
  using stack = new DisposableStack();
  for (const stream of [input, output]) stack.defer(() => stream.destroy());
  const chunks: AsyncIterator<Buffer> = addAbortSignal(signal, output)[Symbol.asyncIterator]();
  let pending = Buffer.alloc(0);
  const read = async (): Promise<boolean> => {
    const next = await chunks.next();
    if (next.done !== true) pending = Buffer.concat([pending, next.value]);
    return next.done !== true;
  };
  while (!pending.includes("\n") && pending.length < MESSAGE_BYTES_MAX && (await read()));
  const [greeting = ""] = pending.toString().split("\n", 1);
  if (greeting !== "paused")
    throw failure((tryParseJson(greeting) as PrivilegedResponse | undefined)?.error ?? greeting);
  pending = pending.subarray(greeting.length + 1);
  const owned = stack.move();
  return {
    [Symbol.dispose]: () => owned.dispose(),
    async finish(write) {
      // A script that has already reported its end may have closed the connection.
      if (pending.length === 0 && output.readableLength === 0) input.write("\n");
      while (await read()) {
        const surplus = pending.length - MESSAGE_BYTES_MAX;
        if (surplus <= 0) continue;
        await write(pending.subarray(0, surplus));
        pending = pending.subarray(surplus);
      }
      const end = pending.lastIndexOf(0);
      const message = end < 0 ? "" : pending.subarray(end + 1).toString();
      if (!/^\d+\n$/.test(message)) throw failure(message);
      if (end > 0) await write(pending.subarray(0, end));
      return Number(message);
    },
  };
}

function failure(message: string): Error {
  const [, seconds] = /^timeout (\d+)$/m.exec(message) ?? [];
  if (seconds !== undefined) return new PauseTooLong(Number(seconds));
  if (PASSING_ERRORS.has(message.trim())) return new SnapshotInterrupted(message.trim());
  return new Error(
    `writes could not be paused: ${escapeControls(message.trim()) || "perl did not run to its end"}`,
  );
}
