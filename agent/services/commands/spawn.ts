import { spawn, type ChildProcess } from "node:child_process";

import { OUTPUT_BYTES_MAX, childEnvironment } from "#agent/lib/child-environment.ts";
import type { CommandLine } from "#shared/services/service-config.ts";
import { CHECK_MARKER_VARIABLE } from "./orphan-reaper.ts";
import { asUser, type SystemUser } from "#agent/host/supervision/run-as-user.ts";

const { check: BYTES_MAX } = OUTPUT_BYTES_MAX;

export interface CommandExit {
  /** The exit code, or null if the process was killed by a signal. */
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
  /** The start of the command's combined stdout and stderr. */
  readonly output: string;
}

export interface RunOptions {
  readonly signal: AbortSignal;
  /** User to run as. Null means the agent's user. */
  readonly user: SystemUser | null;
  /** Memory limit per process. */
  readonly memoryBytes: number;
  /** Marker by which `OrphanReaper` finds leftover processes. If null, child processes may outlive the command. */
  readonly mark: string | null;
  /** Additional environment variables. */
  readonly env?: Readonly<Record<string, string>>;
}

/**
 * Runs a program to completion and kills its leftover processes. Rejects if it cannot start or, once it has exited,
 * with the abort reason.
 */
export async function run([program, ...args]: CommandLine, options: RunOptions): Promise<CommandExit> {
  const { signal, user, memoryBytes, mark, env = {} } = options;
  signal.throwIfAborted();
  // The shell sets the memory limit and execs the program without interpreting its arguments.
  const limited = ['ulimit -d "$1" && shift && exec "$@"', "sh", String(Math.ceil(memoryBytes / 1024))];
  const before = user === null ? [] : asUser(user);
  const child = spawn("/bin/sh", ["-c", ...limited, ...before, program, ...args], {
    cwd: "/",
    detached: true,
    stdio: ["ignore", "pipe", "pipe"],
    env: childEnvironment("hosted", { ...env, ...(mark === null ? {} : { [CHECK_MARKER_VARIABLE]: mark }) }),
  });
  const read = outputOf(child);
  const stop = (): void => killGroup(child);
  signal.addEventListener("abort", stop, { once: true });
  try {
    const [code, killedBy] = await waitForExit(child);
    if (mark !== null) killGroup(child);
    signal.throwIfAborted();
    return { code, signal: killedBy, output: read() };
  } finally {
    signal.removeEventListener("abort", stop);
    // Stop reading the command's output, even if a surviving child process still holds the pipes.
    child.stdout?.destroy();
    child.stderr?.destroy();
  }
}

type End = readonly [code: number | null, signal: NodeJS.Signals | null];

/** Resolves after the process exits and its output is read, which takes one more event loop iteration. */
function waitForExit(child: ChildProcess): Promise<End> {
  return new Promise((resolve, reject) => {
    child.once("error", reject);
    child.once("exit", (...end) => {
      setImmediate(() => setImmediate(() => resolve(end)));
    });
  });
}

function outputOf(child: ChildProcess): () => string {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for (const stream of [child.stdout, child.stderr]) {
    stream?.on("data", (chunk: Buffer) => {
      if (bytes < BYTES_MAX) chunks.push(chunk.subarray(0, BYTES_MAX - bytes));
      bytes += chunk.length;
    });
  }
  return () => Buffer.concat(chunks).toString("utf8");
}

function killGroup({ pid }: ChildProcess): void {
  try {
    if (pid !== undefined) process.kill(-pid, "SIGKILL");
  } catch {
    // The process group is already gone.
  }
}
