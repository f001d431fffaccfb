import { spawn } from "node:child_process";
import { mkdir, stat, utimes } from "node:fs/promises";

import { writeWhole } from "#agent/files/whole-file.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { PrivilegedAnswer, StartOrder } from "#agent/ports/privileged.ts";
import { variablesFor } from "#agent/programs/surroundings.ts";
import { identify, isAlive, type ProcessIdentity } from "./identity.ts";
import { whyNotShareable, type IsolationTrial } from "./isolation.ts";
import { boundOutput, openOutput, outputIn } from "./output.ts";
import { readOwnPidFile, writePidFile } from "./pid-file.ts";
import type { Privileged } from "./privileged.ts";

/** A program to run under supervision. */
export interface Command {
  /** Program and arguments, run without a shell. The program must stay in the foreground. */
  readonly command: readonly [string, ...string[]];
  /** Working directory, created if missing. */
  readonly workDir: string;
  /** Called before each start. Returns extra arguments. */
  readonly prepare?: () => Promise<readonly string[]>;
  /** Runs the program as this systemd unit, confined to these directories, if the host supports isolation. */
  readonly apart?: Pick<StartOrder, "unit" | "folders" | "lowPorts">;
  /** Reason to run as the agent's user even though isolation is configured. */
  readonly exempt?: string;
  /** Enables a fallback for a program that may not work in a systemd unit. */
  readonly trial?: IsolationTrial;
}

export interface RunningProcess {
  readonly pid: number;
  /** Whether the process runs in its own systemd unit. */
  readonly isApart: boolean;
  /** Resolves with a human-readable exit reason. */
  readonly ended: Promise<string>;
}

interface Deps {
  readonly clock: Clock;
  /** If null, every program runs as the agent's user. */
  readonly privileged: Privileged | null;
}

/** Poll interval for a process that is not the agent's child, since its exit raises no event. */
const LOOK_EVERY_MS = 250;
/** The root helper sets this bit on a directory while a unit has its files. */
const STICKY = 0o1000;

/**
 * Adopts the process that an earlier agent started in a directory, or returns null if it has exited. `ended` rejects on
 * abort.
 */
export async function adopt(folder: string, deps: Deps, signal: AbortSignal): Promise<RunningProcess | null> {
  const identity = await readOwnPidFile(folder);
  if (identity === null || !isAlive(identity)) return null;
  try {
    writePidFile(folder, identity); // Claim the process for this agent.
  } catch {
    // On a full disk the pid file keeps naming the previous agent, which is gone.
  }
  const isApart = identity.unit !== undefined;
  return { pid: identity.pid, isApart, ended: endOf(folder, identity, deps, signal) };
}

async function endOf(
  folder: string,
  identity: ProcessIdentity,
  { clock, privileged }: Deps,
  signal: AbortSignal,
): Promise<string> {
  while (isAlive(identity)) await clock.sleep(LOOK_EVERY_MS, signal);
  const { unit } = identity;
  return unit === undefined || privileged === null ? "ended" : howEnded(folder, unit, privileged);
}

/** Returns a unit's exit reason, and saves its output to the usual log file with the exit time as mtime. */
export async function howEnded(folder: string, unit: string, privileged: Privileged): Promise<string> {
  const { ended = "ended", output = "", at = Date.now() } = await privileged({ do: "tell", unit });
  await writeWhole(outputIn(folder), output, 0o600);
  await utimes(outputIn(folder), at / 1000, at / 1000);
  return ended;
}

/** Returns why a command cannot be isolated although the root helper is present, or null. Creates its directory. */
export async function isolationObstacle(
  { workDir, apart, exempt, trial }: Command,
  { privileged }: Deps,
): Promise<string | null> {
  if (privileged === null || apart === undefined) return null;
  await mkdir(workDir, { recursive: true, mode: 0o700 });
  return exempt ?? (await whyNotShareable(apart.folders)) ?? (await trial?.obstacle()) ?? null;
}

/** Starts a process that outlives the agent. Rejects if the program is missing or the signal aborts first. */
export async function start(
  command: Command,
  deps: Deps,
  { mayIsolate, signal }: { readonly mayIsolate: boolean; readonly signal: AbortSignal },
): Promise<RunningProcess> {
  const { workDir, apart } = command;
  const { privileged } = deps;
  await mkdir(workDir, { recursive: true, mode: 0o700 });
  if (privileged === null || apart === undefined) return startBeside(command, signal);
  if (mayIsolate) return startApart({ ...command, ...apart }, { ...deps, privileged }, signal);
  const { unit, folders } = apart;
  if (((await stat(workDir)).mode & STICKY) !== 0 && (await whyNotShareable(folders)) === null) {
    const { pid } = await privileged({ do: "take", unit, folders, forget: true });
    if (pid !== undefined) throw new Error(`the unit muster-${unit} is still running`);
  }
  return startBeside(command, signal);
}

async function startApart(
  {
    command,
    workDir,
    unit,
    folders,
    lowPorts = false,
    prepare = async () => [],
  }: Command & NonNullable<Command["apart"]>,
  deps: Deps & { readonly privileged: Privileged },
  signal: AbortSignal,
): Promise<RunningProcess> {
  const { privileged } = deps;
  const begin = async (): Promise<PrivilegedAnswer> => {
    const more = await prepare();
    signal.throwIfAborted();
    const order = { do: "start", unit, command: [...command, ...more], workDir, folders, lowPorts } as const;
    return privileged({ ...order, variables: variablesFor("hosted", { HOME: workDir }) });
  };
  // Reuse a unit that is still running after a previous agent lost track of it.
  const { pid = (await begin()).pid ?? 0 } = await privileged({ do: "take", unit, folders });
  const identity = identify(pid);
  if (identity === null) throw new Error(await howEnded(workDir, unit, privileged));
  const known = { ...identity, unit };
  writePidFile(workDir, known);
  return { pid, isApart: true, ended: endOf(workDir, known, deps, signal) };
}

/** Starts the process as the agent's user, in its own process group. */
async function startBeside(
  { command, workDir, prepare = async () => [] }: Command,
  signal: AbortSignal,
): Promise<RunningProcess> {
  const more = await prepare();
  // Rotate the log here too, since a crash-looping process may never be running at a periodic check.
  await boundOutput(workDir);
  await using output = await openOutput(workDir);
  signal.throwIfAborted();
  const [program, ...args] = command;
  const child = spawn(program, [...args, ...more], {
    cwd: workDir,
    detached: true,
    stdio: ["ignore", output.fd, output.fd],
    env: variablesFor("hosted", { HOME: workDir }),
  });
  child.unref();
  const ended = new Promise<string>((resolve, reject) => {
    child.once("error", reject);
    child.once("exit", (code, killedBy) => resolve(killedBy ?? `exit code ${code}`));
  });
  const { pid } = child;
  const identity = pid === undefined ? null : identify(pid);
  if (pid === undefined || identity === null) throw new Error(await ended);
  try {
    writePidFile(workDir, identity);
  } catch (error) {
    child.kill("SIGKILL"); // Without a pid file the process would be orphaned.
    throw error;
  }
  return { pid, isApart: false, ended };
}
