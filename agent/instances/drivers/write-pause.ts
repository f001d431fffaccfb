import { spawn } from "node:child_process";
import { addAbortSignal, type Readable, type Writable } from "node:stream";

import { Type } from "typebox";

import { sendPrivileged } from "#agent/host/supervision/root-helper-client.ts";
import { childEnvironment } from "#agent/lib/child-environment.ts";
import type { PauseRequest, PauseTarget } from "#agent/ports/privileged.ts";
import { pauseCommand, type PauseReport } from "#agent/privileged/pause.ts";
import { HEARTBEAT_MS } from "#agent/privileged/stall-guard.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import { SnapshotInterrupted } from "./snapshot-interrupted.ts";

// The agent's end of agent/privileged/pause-writes.ts.

const REPORT_BYTES_MAX = 4096;

/** The root helper's refusal has this form too. */
const reportValidator = lazyValidator(
  Type.Object({
    pausedMs: Type.Optional(Type.Number()),
    error: Type.Optional(Type.String()),
    kind: Type.Optional(Type.Enum(["too_long", "interrupted"])),
  }),
);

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
  return begin({ input: connection, output: connection }, { ...target, signal });
}

export function pauseProcess(pid: number, options: PauseOptions): Promise<WritePause> {
  const [program, ...args] = pauseCommand(options, pid, null);
  // The program must end the pause even if the agent's process group is killed.
  const child = spawn(program, args, {
    detached: true,
    stdio: ["pipe", "pipe", "ignore"],
    env: childEnvironment("tool"),
  });
  child.once("error", (error) => child.stdout.destroy(error));
  child.stdin.on("error", () => undefined); // The program's output says why it has ended.
  return begin({ input: child.stdin, output: child.stdout }, options);
}

async function begin(
  { input, output }: { readonly input: Writable; readonly output: Readable },
  { seconds, signal }: PauseOptions,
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
  while (!pending.includes("\n") && pending.length < REPORT_BYTES_MAX && (await read()));
  const lineEnd = pending.indexOf("\n") + 1;
  pausedMsIn(pending.subarray(0, lineEnd), seconds);
  pending = pending.subarray(lineEnd);
  const send = (text: string): boolean => input.writable && input.write(text);
  stack.use(setInterval(send, HEARTBEAT_MS, "."));
  const owned = stack.move();
  return {
    [Symbol.dispose]: () => owned.dispose(),
    async finish(write) {
      send("\n");
      while (await read()) {
        const surplus = pending.length - REPORT_BYTES_MAX;
        if (surplus <= 0) continue;
        await write(pending.subarray(0, surplus));
        pending = pending.subarray(surplus);
      }
      const end = pending.lastIndexOf(0);
      const pausedMs = pausedMsIn(end < 0 ? Buffer.alloc(0) : pending.subarray(end + 1), seconds);
      if (end > 0) await write(pending.subarray(0, end));
      return pausedMs;
    },
  };
}

/** Throws the failure that a report states. */
function pausedMsIn(bytes: Buffer, seconds: number): number {
  const parsed = tryParseJson(bytes.toString());
  const report: PauseReport = reportValidator.Check(parsed) ? parsed : {};
  const { pausedMs, kind, error = "the pause has ended without a report" } = report;
  if (pausedMs !== undefined) return pausedMs;
  if (kind === "too_long") throw new PauseTooLong(seconds);
  if (kind === "interrupted") throw new SnapshotInterrupted(error);
  throw new Error(`writes could not be paused: ${escapeControls(error)}`);
}
