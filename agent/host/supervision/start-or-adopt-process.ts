import { spawn } from "node:child_process";
import { mkdir, stat, utimes } from "node:fs/promises";

import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { type OwnService, type PrivilegedResponse, type StartUnitRequest } from "#agent/ports/privileged.ts";
import { childEnvironment } from "#agent/lib/child-environment.ts";
import { ownServiceName } from "#agent/lib/own-service-name.ts";
import { ExitedAtOnce, type ProcessExit } from "./process-exit.ts";
import { identify, isAlive, type ProcessIdentity } from "./process-identity.ts";
import { whyNotShareable } from "./shareable-directories.ts";
import { rotateOutput, openOutput, outputLogPath } from "./output-log.ts";
import { readOwnPidFile, writePidFile } from "./pid-file.ts";
import type { Privileged } from "./root-helper-client.ts";

/** A program to run under supervision. */
export interface Command {
  /** Program and arguments, run without a shell. The program must stay in the foreground. */
  readonly command: readonly [string, ...string[]];
  /** The supervised program's working directory, created if missing. */
  readonly workDir: string;
  /** Called before each start of the supervised program. Returns extra command-line arguments. */
  readonly prepare?: () => Promise<readonly string[]>;
  /** Runs the program as this systemd unit, confined to these directories, if the host supports isolation. */
  readonly isolated?: Pick<
    StartUnitRequest,
    "unit" | "folders" | "lowPorts" | "hasSignalPipes" | "hasUserEntry"
  >;
  /** Runs one of the agent's own programs as this unit, which systemd restarts, if the agent is muster.service. */
  readonly service?: OwnService;
  /** Reason to run as the agent's user even though isolation is configured. */
  readonly exempt?: string;
  /**
   * Set for an operator's own command, which may need more than its unit allows. Returns why it must not start there
   * although it could, or null. It is called while the program's files belong to the agent.
   */
  readonly whyNotIsolable?: () => Promise<string | null>;
}

export interface RunningProcess {
  readonly pid: number;
  /** The process's own systemd unit, if it has one. */
  readonly unit: string | null;
  /** Resolves when the process exits. */
  readonly ended: Promise<ProcessExit>;
}

interface Deps {
  readonly clock: Clock;
  /** The root helper's client. If null, every program runs as the agent's user. */
  readonly privileged: Privileged | null;
}

/** Poll interval for a process that is not the agent's child, since its exit raises no event. */
const POLL_INTERVAL_MS = 250;
/** The sticky bit, which the root helper sets on a directory while a systemd unit has its files. */
const STICKY = 0o1000;

/** Adopts the process that an earlier agent started; null if it has exited. `ended` rejects on abort. */
export async function adopt(
  directory: string,
  deps: Deps,
  signal: AbortSignal,
): Promise<RunningProcess | null> {
  const identity = await readOwnPidFile(directory);
  if (identity === null || !isAlive(identity)) return null;
  try {
    writePidFile(directory, identity); // Record this agent as the adopted process's supervisor.
  } catch {
    // On a full disk the pid file keeps naming the previous agent, which is gone.
  }
  const { pid, unit = null } = identity;
  return { pid, unit, ended: waitForExit(directory, identity, deps, signal) };
}

async function waitForExit(
  directory: string,
  identity: ProcessIdentity,
  { clock, privileged }: Deps,
  signal: AbortSignal,
): Promise<ProcessExit> {
  while (isAlive(identity)) await clock.sleep(POLL_INTERVAL_MS, signal);
  const { unit, pid } = identity;
  return unit === undefined || privileged === null
    ? { type: "unknown" }
    : (await collectUnitExit(directory, { unit, pid }, privileged)).exit;
}

/** Returns a unit's exit, and saves its output to the usual log file with the exit time as mtime. */
export async function collectUnitExit(
  directory: string,
  { unit, pid: exited }: { readonly unit: string; readonly pid: number },
  privileged: Privileged,
): Promise<{ readonly exit: ProcessExit; readonly isOutOfMemory: boolean }> {
  const response = await privileged({ do: "tell", unit });
  const { exit, output = "", at = Date.now(), pid = 0, isOutOfMemory = false } = response;
  await writeFileAtomic(outputLogPath(directory), output, 0o600);
  await utimes(outputLogPath(directory), at / 1000, at / 1000);
  // A restart through systemd can succeed right after the unit's first start.
  if (pid !== 0 && pid !== exited) return { exit: { type: "restarted" }, isOutOfMemory };
  return { exit: exit ?? { type: "unknown" }, isOutOfMemory };
}

/**
 * Starts a process that outlives the agent. Rejects if the program is missing, if it cannot get the isolation that the
 * host supports, or if the signal aborts first.
 */
export async function start(
  command: Command,
  deps: Deps,
  { signal }: { readonly signal: AbortSignal },
): Promise<RunningProcess> {
  const { workDir, isolated, service } = command;
  const { privileged } = deps;
  await mkdir(workDir, { recursive: true, mode: 0o700 });
  if (privileged !== null && service !== undefined && isPackagedService())
    return startOwnService({ ...command, service }, { ...deps, privileged }, signal);
  if (privileged === null || isolated === undefined) return startAsAgentUser(command, signal);
  if (command.exempt === undefined)
    return startIsolated({ ...command, ...isolated }, { ...deps, privileged }, signal);
  const { unit, folders: directories } = isolated;
  if (((await stat(workDir)).mode & STICKY) !== 0 && (await whyNotShareable(directories)) === null) {
    const { pid } = await privileged({ do: "take", unit, folders: directories, forget: true });
    if (pid !== undefined) throw new Error(`the unit muster-${unit} is still running`);
  }
  return startAsAgentUser(command, signal);
}

/** The agent's own services get the permissions of muster.service, which fit no agent that runs otherwise. */
function isPackagedService(): boolean {
  return ownServiceName() === "muster.service";
}

async function startOwnService(
  { command, workDir, service: unit }: Command & { readonly service: OwnService },
  deps: Deps & { readonly privileged: Privileged },
  signal: AbortSignal,
): Promise<RunningProcess> {
  signal.throwIfAborted();
  const { pid = 0 } = await deps.privileged({ do: "service", unit, to: { command, workDir } });
  return followUnit(workDir, { unit, pid }, deps, signal);
}

async function startIsolated(
  {
    command,
    workDir,
    unit,
    folders: directories,
    lowPorts = false,
    hasSignalPipes = false,
    hasUserEntry = false,
    prepare = async () => [],
    whyNotIsolable = async () => null,
  }: Command & NonNullable<Command["isolated"]>,
  deps: Deps & { readonly privileged: Privileged },
  signal: AbortSignal,
): Promise<RunningProcess> {
  const { privileged } = deps;
  requireIsolable(await whyNotShareable(directories));
  const begin = async (): Promise<PrivilegedResponse> => {
    requireIsolable(await whyNotIsolable());
    const extraArgs = await prepare();
    signal.throwIfAborted();
    const request = {
      do: "start",
      unit,
      command: [...command, ...extraArgs],
      workDir,
      folders: directories,
      lowPorts,
      ...(hasSignalPipes && { hasSignalPipes }),
      ...(hasUserEntry && { hasUserEntry }),
    } as const;
    return privileged({ ...request, variables: childEnvironment("hosted", { HOME: workDir }) });
  };
  // Reuse a unit that is still running after a previous agent lost track of it.
  const { pid = (await begin()).pid ?? 0 } = await privileged({ do: "take", unit, folders: directories });
  return followUnit(workDir, { unit, pid }, deps, signal);
}

function requireIsolable(obstacle: string | null): void {
  if (obstacle !== null)
    throw new Error(
      `it cannot run isolated: ${obstacle}; correct that, or set \`isolated\` to false for a database in the host's file`,
    );
}

/** Records a unit's main process, and watches for its exit. Rejects with the reason if it has already exited. */
async function followUnit(
  workDir: string,
  { unit, pid }: { readonly unit: string; readonly pid: number },
  deps: Deps & { readonly privileged: Privileged },
  signal: AbortSignal,
): Promise<RunningProcess> {
  const identity = identify(pid);
  if (identity === null)
    throw new ExitedAtOnce((await collectUnitExit(workDir, { unit, pid }, deps.privileged)).exit);
  const known = { ...identity, unit };
  writePidFile(workDir, known);
  return { pid, unit, ended: waitForExit(workDir, known, deps, signal) };
}

async function startAsAgentUser(
  { command, workDir, prepare = async () => [] }: Command,
  signal: AbortSignal,
): Promise<RunningProcess> {
  const extraArgs = await prepare();
  // Rotate the log here too, since a crash-looping process may never be running at a periodic check.
  await rotateOutput(workDir);
  await using output = await openOutput(workDir);
  signal.throwIfAborted();
  const [program, ...args] = command;
  const child = spawn(program, [...args, ...extraArgs], {
    cwd: workDir,
    detached: true,
    stdio: ["ignore", output.fd, output.fd],
    env: childEnvironment("hosted", { HOME: workDir }),
  });
  child.unref();
  const ended = new Promise<ProcessExit>((resolve, reject) => {
    child.once("error", reject);
    child.once("exit", (code, killedBy) =>
      resolve(killedBy === null ? { type: "code", code: code ?? 0 } : { type: "signal", signal: killedBy }),
    );
  });
  const { pid } = child;
  const identity = pid === undefined ? null : identify(pid);
  if (pid === undefined || identity === null) throw new ExitedAtOnce(await ended);
  try {
    writePidFile(workDir, identity);
  } catch (error) {
    child.kill("SIGKILL"); // Without a pid file the process would be orphaned.
    throw error;
  }
  return { pid, unit: null, ended };
}
