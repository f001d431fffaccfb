import { once } from "node:events";

import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { OWN_SERVICES, type UnitSignal } from "#agent/ports/privileged.ts";
import { describeExit, exitOfFailedStart, type ProcessExit } from "./process-exit.ts";
import { activityOf, isAlive, type Activity, type ProcessIdentity } from "./process-identity.ts";
import { rotateOutput } from "./output-log.ts";
import { readOwnPidFile, removePidFile } from "./pid-file.ts";
import { consecutiveExits, restartDelayMs } from "./restart-delay.ts";
import { adopt, start, type Command } from "./start-or-adopt-process.ts";
import { whyNotShareable } from "./shareable-directories.ts";
import type { Privileged } from "./root-helper-client.ts";

interface SupervisorDeps {
  readonly clock: Clock;
  readonly log: Log;
  /** The root helper's client. If omitted, every program runs as the agent's user. */
  readonly privileged?: Privileged | null;
}

const ISOLATED_AT_NEXT_START =
  "its next start is isolated, or else fails; if it needs more than its `work_dir`, set `isolated` to false in its settings";
const OUTPUT_CHECK_MS = 10_000;
const EXIT_POLL_MS = 20;

export interface StopOptions {
  /** Grace period before SIGKILL. */
  readonly timeoutMs: number;
  /** Interval for repeating SIGTERM. By default it is sent once, since many programs abort on a second one. */
  readonly sigtermIntervalMs?: number;
}

export interface ProcessWatcher {
  /** Called when a process is started or adopted. */
  readonly started?: () => void;
  readonly ended?: (exit: ProcessExit) => void;
}

/**
 * Keeps this host's processes running, each identified by its working directory. They survive an agent shutdown, and
 * the next run adopts them through their pid files.
 */
export class Supervisor implements AsyncDisposable {
  readonly #deps: SupervisorDeps;
  readonly #processes = new Map<string, SupervisedProcess>();

  constructor(deps: SupervisorDeps) {
    this.#deps = deps;
  }

  /** Keeps the process running from now on. If it already runs, a changed command applies at its next start. */
  run(command: Command, watcher: ProcessWatcher = {}): void {
    const known = this.#processes.get(command.workDir);
    if (known === undefined) {
      this.#processes.set(command.workDir, new SupervisedProcess(this.#deps, command, watcher));
    } else {
      known.command = command;
    }
  }

  pidOf(workDir: string): number | null {
    return this.#processes.get(workDir)?.pid ?? null;
  }

  /** Returns the systemd unit of a running process that has its own. */
  unitOf(workDir: string): string | null {
    return this.#processes.get(workDir)?.unit ?? null;
  }

  /** Returns whether the process runs as the agent's user although its next start would isolate it. */
  awaitsIsolation(workDir: string): boolean {
    return this.#processes.get(workDir)?.awaitsIsolation ?? false;
  }

  /** Why a process is not isolated on a host that supports it. Null if isolated or `awaitsIsolation`. */
  whyNotIsolated(workDir: string): string | null {
    return this.#processes.get(workDir)?.whyNotIsolated ?? null;
  }

  /** Returns whether the last process started in the directory has definitely exited. */
  async hasEnded(workDir: string): Promise<boolean> {
    const identity = await readOwnPidFile(workDir);
    return identity !== null && !isAlive(identity);
  }

  async activityOf(workDir: string): Promise<Activity | null> {
    const identity = await readOwnPidFile(workDir);
    return identity === null || !isAlive(identity) ? null : activityOf(identity.pid);
  }

  /** Kills the directory's process, which is then restarted as usual. Rejects if it does not exit in time. */
  async kill(workDir: string, { timeoutMs }: { readonly timeoutMs: number }): Promise<void> {
    const identity = await readOwnPidFile(workDir);
    if (identity === null || !isAlive(identity)) return;
    await this.#signal(identity, "SIGKILL");
    if (!(await hasEnded(identity, timeoutMs, this.#deps.clock))) throw stopTimeoutError(identity);
  }

  /**
   * Stops a process permanently, even one from a previous agent run. Kills it after the timeout, and rejects if that
   * fails too.
   */
  async end(workDir: string, options: StopOptions): Promise<void> {
    const known = this.#processes.get(workDir);
    await this.release(workDir);
    await this.#endProcess(workDir, options, known?.command);
  }

  /** Stops supervising a process, and leaves it running. The next `run` adopts the one that the pid file names. */
  async release(workDir: string): Promise<void> {
    await this.#processes.get(workDir)?.[Symbol.asyncDispose]();
    this.#processes.delete(workDir);
  }

  /** Stops supervising, and leaves all processes running. */
  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#processes.values()].map((known) => known[Symbol.asyncDispose]()));
  }

  /** Stops a directory's process with its group or unit, and returns its files to the agent's ownership. */
  async #endProcess(
    directory: string,
    { timeoutMs, sigtermIntervalMs = timeoutMs }: StopOptions,
    command: Command | undefined,
  ): Promise<void> {
    const { clock, privileged } = this.#deps;
    const identity = await readOwnPidFile(directory);
    const service = OWN_SERVICES.find((one) => one === identity?.unit);
    // systemd would restart a service after a signal, and may have done so since the pid file was written.
    if (service !== undefined) await privileged?.({ do: "service", unit: service, to: null });
    if (identity !== null && isAlive(identity)) {
      const deadlineMs = clock.monotonicMs() + timeoutMs;
      do await this.#signal(identity, "SIGTERM");
      while (!(await hasEnded(identity, sigtermIntervalMs, clock)) && clock.monotonicMs() < deadlineMs);
      await this.#signal(identity, "SIGKILL");
      if (!(await hasEnded(identity, timeoutMs, clock))) throw stopTimeoutError(identity);
    }
    const { unit } = identity ?? {};
    const directories = command?.isolated?.folders ?? [{ path: directory }];
    if (unit !== undefined && service === undefined)
      await privileged?.({ do: "take", unit, folders: directories, forget: true });
    await removePidFile(directory);
  }

  async #signal({ pid, unit }: ProcessIdentity, signal: UnitSignal): Promise<void> {
    if (unit === undefined) signalGroup(pid, signal);
    else await this.#deps.privileged?.({ do: "signal", unit, signal });
  }
}

class SupervisedProcess implements AsyncDisposable {
  command: Command;
  pid: number | null = null;
  unit: string | null = null;
  awaitsIsolation = false;
  whyNotIsolated: string | null = null;
  #isRestartedBySystemd = false;
  readonly #deps: { readonly clock: Clock; readonly privileged: Privileged | null };
  readonly #log: Log;
  readonly #watcher: ProcessWatcher;
  readonly #detached = new AbortController();
  readonly #supervision: Promise<void>;

  constructor({ clock, log, privileged = null }: SupervisorDeps, command: Command, watcher: ProcessWatcher) {
    this.#watcher = watcher;
    this.#deps = { clock, privileged };
    this.#log = log.child({ workDir: command.workDir });
    this.command = command;
    this.#supervision = this.#supervise(this.#detached.signal);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#detached.abort();
    await this.#supervision;
  }

  async #supervise(detached: AbortSignal): Promise<void> {
    using _check = new Loop(this.#deps, () => this.#rotateOutput(), {
      everyMs: OUTPUT_CHECK_MS,
      onError: (err) => this.#log.warn({ err }, "failed to rotate a process's output log"),
    }).start();
    let exits = 0;
    while (!detached.aborted) {
      const fromMs = this.#deps.clock.monotonicMs();
      const exit = await this.#runOnce(detached);
      [this.pid, this.unit] = [null, null];
      if (detached.aborted) return;
      this.#watcher.ended?.(exit);
      exits = consecutiveExits(exits, this.#deps.clock.monotonicMs() - fromMs);
      // systemd restarts a service without backoff, and the pid file must keep up.
      const delayMs = restartDelayMs(this.#isRestartedBySystemd ? 1 : exits);
      this.#log.warn({ reason: describeExit(exit), delayMs }, "process exited and will be restarted");
      await this.#deps.clock.sleep(delayMs, detached).catch(() => {});
    }
  }

  /** Starts or adopts the process, waits for it to exit, and returns its exit. */
  async #runOnce(detached: AbortSignal): Promise<ProcessExit> {
    const over = new AbortController();
    try {
      const found = await adopt(this.command.workDir, this.#deps, detached);
      await this.#checkIsolation(found === null ? this.command.exempt !== undefined : found.unit === null);
      const running = found ?? (await start(this.command, this.#deps, { signal: detached }));
      [this.pid, this.unit] = [running.pid, running.unit];
      this.#isRestartedBySystemd = running.unit !== null && this.command.service !== undefined;
      this.#log.info(
        { pid: running.pid },
        found === null ? "started a process" : "adopted a running process",
      );
      this.#watcher.started?.();
      return await Promise.race([running.ended, aborted(detached, over.signal)]);
    } catch (error) {
      return exitOfFailedStart(error);
    } finally {
      over.abort();
    }
  }

  async #checkIsolation(runsAsAgent: boolean): Promise<void> {
    const { isolated, exempt, whyNotIsolable } = this.command;
    const lacksIsolation = runsAsAgent && this.#deps.privileged !== null && isolated !== undefined;
    // A running process is not restarted for its isolation if it might not start again.
    const mayFail =
      lacksIsolation && (whyNotIsolable !== undefined || (await whyNotShareable(isolated.folders)) !== null);
    this.whyNotIsolated = lacksIsolation ? (exempt ?? (mayFail ? ISOLATED_AT_NEXT_START : null)) : null;
    this.awaitsIsolation = lacksIsolation && this.whyNotIsolated === null;
  }

  async #rotateOutput(): Promise<void> {
    if (this.pid !== null) await rotateOutput(this.command.workDir);
  }
}

/** Resolves when `signal` aborts. A second abort signal, `over`, cancels the wait. */
async function aborted(signal: AbortSignal, over: AbortSignal): Promise<ProcessExit> {
  if (!signal.aborted) await once(signal, "abort", { signal: over });
  return { type: "unknown" };
}

async function hasEnded(identity: ProcessIdentity, timeoutMs: number, clock: Clock): Promise<boolean> {
  const deadlineMs = clock.monotonicMs() + timeoutMs;
  while (isAlive(identity) && clock.monotonicMs() < deadlineMs) await clock.sleep(EXIT_POLL_MS);
  return !isAlive(identity);
}

function stopTimeoutError({ pid }: ProcessIdentity): Error {
  return new Error(`process ${pid} did not exit after SIGKILL`);
}

function signalGroup(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(-pid, signal);
  } catch {
    // The process group is already gone.
  }
}
