import { createHash } from "node:crypto";
import { open, rm } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { OUTPUT_BYTES_MAX, childEnvironment } from "#agent/lib/child-environment.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import { identify, isAlive } from "./process-identity.ts";
import { findPrivileged, type Privileged } from "./root-helper-client.ts";

// Every program that reads a database's files is sandboxed: they can hold code that the engine runs on load.

const RUN_S_MAX = 7200;
const POLL_MS = 50;
const STOP_MS_MAX = 30_000;
const OUTPUT = "muster-sandbox.log";
/** systemd counts a stopped unit as successful, so the exit code is appended to the output. */
const WRAPPER = String.raw`exec >>${OUTPUT} 2>&1; "$@"; printf '\nexit %s' $?`;

export interface SandboxOptions {
  /** A scratch directory of the agent's. Files in it that have other hard links keep their owner and mode: see `isLinkable`. */
  readonly cwd: string;
  readonly signal: AbortSignal;
  /** For a program that reads from a server. */
  readonly hasNetwork?: boolean;
}

interface Result {
  readonly succeeded: boolean;
  /** The sandboxed program's standard output and standard error. */
  readonly output: string;
}

/**
 * Runs a program to its end at the lowest priority, in a throwaway unit: with its own user, no network by default, and only `cwd` to write to.
 * Without the root helper the program runs as the agent's user, as the databases of such a host do.
 */
export async function runInSandbox(command: readonly string[], options: SandboxOptions): Promise<Result> {
  const limited = ["nice", "-n", "19", "timeout", String(RUN_S_MAX), ...command] as const;
  const privileged = await findPrivileged();
  return privileged === null ? runAsAgent(limited, options) : runAsUnit(privileged, limited, options);
}

/** Whether a sandbox has this access to a hard link of a file with this mode. If not, it needs a copy. */
export async function isLinkable(mode: number, access: "read" | "write"): Promise<boolean> {
  const bits = access === "read" ? 0o004 : 0o006;
  return (mode & bits) === bits || (await findPrivileged()) === null;
}

async function runAsAgent(command: readonly [string, ...string[]], options: SandboxOptions): Promise<Result> {
  try {
    const { stdout, stderr } = await runTool(command, options);
    return { succeeded: true, output: `${stdout}\n${stderr}` };
  } catch (error) {
    options.signal.throwIfAborted();
    const { stdout = "", stderr = "" } = error as { readonly stdout?: string; readonly stderr?: string };
    return { succeeded: false, output: `${stdout}\n${stderr}`.trim() || String(error) };
  }
}

async function runAsUnit(
  privileged: Privileged,
  command: readonly string[],
  { cwd, signal, hasNetwork = false }: SandboxOptions,
): Promise<Result> {
  // The sandbox's unit is named after its directory, so a retry finds one that a killed agent left running.
  const unit = `sandbox-${hasNetwork ? "online-" : ""}${createHash("sha256").update(cwd).digest("hex").slice(0, 16)}`;
  const directories = [{ path: cwd }];
  const stop = async (): Promise<void> => {
    const deadline = AbortSignal.timeout(STOP_MS_MAX);
    while ((await privileged({ do: "take", unit, folders: directories, forget: true })).pid !== undefined) {
      if (deadline.aborted) throw new Error(`the unit muster-${unit} did not stop in time`);
      // Killing the sandbox fails if its systemd unit has just ended.
      await privileged({ do: "signal", unit, signal: "SIGKILL" }).catch(() => {});
    }
  };
  await stop();
  // Open the log first, because the sandboxed program can replace the file at that path.
  await using log = await open(join(cwd, OUTPUT), "wx+", 0o600);
  try {
    const { pid = 0 } = await privileged({
      do: "start",
      unit,
      command: ["/bin/sh", "-c", WRAPPER, "sh", ...command],
      workDir: cwd,
      folders: directories,
      variables: childEnvironment("tool"),
    });
    const identity = identify(pid);
    // systemd enforces the sandboxed program's time limit.
    if (identity !== null) while (isAlive(identity)) await sleep(POLL_MS, undefined, { signal });
  } finally {
    await stop();
    await rm(join(cwd, OUTPUT), { recursive: true, force: true });
  }
  const { size } = await log.stat();
  const length = Math.min(size, OUTPUT_BYTES_MAX.tool);
  const { buffer } = await log.read(Buffer.alloc(length), 0, length, size - length);
  const [output = "", code] = buffer.toString().split(/\nexit (\d+)$/);
  return {
    succeeded: code === "0",
    output: code === undefined ? `${output}\nthe sandbox was stopped` : output,
  };
}
