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

/** What to run. */
export interface Command {
  /** The program and its arguments; no shell reads them. It has to stay in the foreground. */
  readonly command: readonly [string, ...string[]];
  /** The folder that it starts in; made when it is not there. */
  readonly workDir: string;
  /** Called before each start; answers with further arguments. */
  readonly prepare?: () => Promise<readonly string[]>;
  /** It needs nothing of the agent's but these folders: where the host can do that, it runs apart, as a unit of that name. */
  readonly apart?: Pick<StartOrder, "unit" | "folders" | "lowPorts">;
  /** Why it runs as the agent's user although it has `apart`. */
  readonly exempt?: string;
  /** For a program that may not work in a unit. */
  readonly trial?: IsolationTrial;
}

export interface RunningProcess {
  readonly pid: number;
  /** Whether it is a unit of its own. */
  readonly isApart: boolean;
  /** How it has ended, in words. */
  readonly ended: Promise<string>;
}

interface Deps {
  readonly clock: Clock;
  /** Null: every program runs as the agent's user. */
  readonly privileged: Privileged | null;
}

/** How often a process that is no child of this agent is looked for, as the system does not tell of its end. Milliseconds. */
const LOOK_EVERY_MS = 250;
/** The root helper sets this bit on a directory while a unit has its files. */
const STICKY = 0o1000;

/** The process that an agent started before in this folder; null when it runs no more. `ended` rejects when the signal is given. */
export async function adopt(folder: string, deps: Deps, signal: AbortSignal): Promise<RunningProcess | null> {
  const identity = await readOwnPidFile(folder);
  if (identity === null || !isAlive(identity)) return null;
  try {
    writePidFile(folder, identity); // It is this agent's from now on.
  } catch {
    // On a full disk it stays that of the former agent, which is gone.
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

/** What it has printed goes where that of other programs is, in a file that is as old as its end. */
export async function howEnded(folder: string, unit: string, privileged: Privileged): Promise<string> {
  const { ended = "ended", output = "", at = Date.now() } = await privileged({ do: "tell", unit });
  await writeWhole(outputIn(folder), output, 0o600);
  await utimes(outputIn(folder), at / 1000, at / 1000);
  return ended;
}

/** Why a command with `apart` would start as the agent's user on a host with the root helper; null if it would not. Creates its directory. */
export async function isolationObstacle(
  { workDir, apart, exempt, trial }: Command,
  { privileged }: Deps,
): Promise<string | null> {
  if (privileged === null || apart === undefined) return null;
  await mkdir(workDir, { recursive: true, mode: 0o700 });
  return exempt ?? (await whyNotShareable(apart.folders)) ?? (await trial?.obstacle()) ?? null;
}

/** Starts a process that outlives the agent. Rejects when there is no such program, or the signal is given before. */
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
  // One of which a former agent has heard nothing any more goes on.
  const { pid = (await begin()).pid ?? 0 } = await privileged({ do: "take", unit, folders });
  const identity = identify(pid);
  if (identity === null) throw new Error(await howEnded(workDir, unit, privileged));
  const known = { ...identity, unit };
  writePidFile(workDir, known);
  return { pid, isApart: true, ended: endOf(workDir, known, deps, signal) };
}

/** In a group of its own, as the agent's user. */
async function startBeside(
  { command, workDir, prepare = async () => [] }: Command,
  signal: AbortSignal,
): Promise<RunningProcess> {
  const more = await prepare();
  // One that always ends soon may never run when it is looked at.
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
    child.kill("SIGKILL"); // Nobody would find it again.
    throw error;
  }
  return { pid, isApart: false, ended };
}
