import { once } from "node:events";

import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { activityOf, isAlive, type Activity, type ProcessIdentity } from "./identity.ts";
import { boundOutput } from "./output.ts";
import { readOwnPidFile, removePidFile } from "./pid-file.ts";
import { endsInRow, restartDelayMs } from "./restart-delay.ts";
import { adopt, isolationObstacle, start } from "./running.ts";
import type { Command } from "./running.ts";
import type { Privileged } from "./privileged.ts";

interface SupervisorDeps {
  readonly clock: Clock;
  readonly log: Log;
  /** Left out: every program runs as the agent's user. */
  readonly privileged?: Privileged | null;
}

const NOT_YET_TRIED =
  "isolating its command is tried at its next start: end its process when its clients can wait";
const OUTPUT_CHECK_MS = 10_000;
/** How often a process that is to end is looked for. Milliseconds. */
const END_CHECK_MS = 20;

/** How a process is ended. Milliseconds. */
export interface EndPatience {
  /** Until it is ended by force. */
  readonly timeoutMs: number;
  /** How often it is asked meanwhile; left out: once, as many programs take the second time for an order to drop everything. */
  readonly askEveryMs?: number;
}

/** Who wants to know of a process. */
export interface ProcessWatcher {
  /** One has started, or was found running. */
  readonly started?: () => void;
  /** @param reason in words */
  readonly ended?: (reason: string) => void;
}

/**
 * Keeps the processes of this host running. Each is known by its folder. They do not depend on the agent: when it stops they go on, and its
 * next life finds them by the file that it has left in their folders.
 */
export class Supervisor implements AsyncDisposable {
  readonly #deps: SupervisorDeps;
  readonly #processes = new Map<string, SupervisedProcess>();

  constructor(deps: SupervisorDeps) {
    this.#deps = deps;
  }

  /**
   * Sees to it that the process runs from now on. One that runs already goes on; a changed command counts from its next start.
   */
  run(command: Command, watcher: ProcessWatcher = {}): void {
    const known = this.#processes.get(command.workDir);
    if (known === undefined) {
      this.#processes.set(command.workDir, new SupervisedProcess(this.#deps, command, watcher));
    } else {
      known.command = command;
    }
  }

  /** The id of a process; null while it does not run. */
  pidOf(workDir: string): number | null {
    return this.#processes.get(workDir)?.pid ?? null;
  }

  /** Whether it runs as the agent's user because an agent has started it that knew no other way. */
  isBeside(workDir: string): boolean {
    return this.#processes.get(workDir)?.isBeside ?? false;
  }

  /** Why a process runs as the agent's user on a host that can isolate it; null if it does not, or if `isBeside` says so. */
  whyNotIsolated(workDir: string): string | null {
    return this.#processes.get(workDir)?.whyNotIsolated ?? null;
  }

  /** Whether the process that was started there last is gone for certain. */
  async hasEnded(workDir: string): Promise<boolean> {
    const identity = await readOwnPidFile(workDir);
    return identity !== null && !isAlive(identity);
  }

  /** What the process that runs there does; null when there is none. */
  async activityOf(workDir: string): Promise<Activity | null> {
    const identity = await readOwnPidFile(workDir);
    return identity === null || !isAlive(identity) ? null : activityOf(identity.pid);
  }

  /** Ends the process that runs there now, by force; it is started again as after any end. Rejects when it is not gone in time. */
  async kill(workDir: string, { timeoutMs }: { readonly timeoutMs: number }): Promise<void> {
    const identity = await readOwnPidFile(workDir);
    if (identity === null || !isAlive(identity)) return;
    await this.#signal(identity, "SIGKILL");
    if (!(await hasEnded(identity, timeoutMs, this.#deps.clock))) throw notEnding(identity);
  }

  /** Ends a process for good, also one that only a former agent has run. By force after that time; rejects when even that does not help. */
  async end(workDir: string, patience: EndPatience): Promise<void> {
    const known = this.#processes.get(workDir);
    await known?.[Symbol.asyncDispose]();
    this.#processes.delete(workDir);
    await this.#endProcess(workDir, patience, known?.command);
  }

  /** Leaves all processes to themselves. */
  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#processes.values()].map((known) => known[Symbol.asyncDispose]()));
  }

  /** Ends the process that was started in a folder, with all that belong to it. What it leaves there is the agent's. */
  async #endProcess(
    folder: string,
    { timeoutMs, askEveryMs = timeoutMs }: EndPatience,
    command: Command | undefined,
  ): Promise<void> {
    const { clock, privileged } = this.#deps;
    const identity = await readOwnPidFile(folder);
    if (identity !== null && isAlive(identity)) {
      const lateMs = clock.monotonicMs() + timeoutMs;
      do await this.#signal(identity, "SIGTERM");
      while (!(await hasEnded(identity, askEveryMs, clock)) && clock.monotonicMs() < lateMs);
      await this.#signal(identity, "SIGKILL");
      if (!(await hasEnded(identity, timeoutMs, clock))) throw notEnding(identity);
    }
    const { unit } = identity ?? {};
    const folders = command?.apart?.folders ?? [{ path: folder }];
    if (unit !== undefined) await privileged?.({ do: "take", unit, folders, forget: true });
    await removePidFile(folder);
  }

  async #signal({ pid, unit }: ProcessIdentity, signal: "SIGTERM" | "SIGKILL"): Promise<void> {
    if (unit === undefined) signalGroup(pid, signal);
    else await this.#deps.privileged?.({ do: "signal", unit, signal });
  }
}

class SupervisedProcess implements AsyncDisposable {
  command: Command;
  pid: number | null = null;
  isBeside = false;
  whyNotIsolated: string | null = null;
  readonly #deps: { readonly clock: Clock; readonly privileged: Privileged | null };
  readonly #log: Log;
  readonly #watcher: ProcessWatcher;
  readonly #left = new AbortController();
  readonly #kept: Promise<void>;
  #isBounding = false;

  constructor({ clock, log, privileged = null }: SupervisorDeps, command: Command, watcher: ProcessWatcher) {
    this.#watcher = watcher;
    this.#deps = { clock, privileged };
    this.#log = log.child({ workDir: command.workDir });
    this.command = command;
    this.#kept = this.#keep(this.#left.signal);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#left.abort();
    await this.#kept;
  }

  async #keep(left: AbortSignal): Promise<void> {
    using _check = this.#deps.clock.every(OUTPUT_CHECK_MS, () => void this.#boundOutput());
    let ends = 0;
    while (!left.aborted) {
      const fromMs = this.#deps.clock.monotonicMs();
      const reason = await this.#live(left);
      this.pid = null;
      if (left.aborted) return;
      this.command.trial?.ended(reason, { wasIsolated: this.whyNotIsolated === null });
      this.#watcher.ended?.(reason);
      ends = endsInRow(ends, this.#deps.clock.monotonicMs() - fromMs);
      const delayMs = restartDelayMs(ends);
      this.#log.warn({ reason, delayMs }, "a process has ended and will be started again");
      await this.#deps.clock.sleep(delayMs, left).catch(() => {});
    }
  }

  /** From the start of the process, or from finding it, to its end. Answers why it has ended. */
  async #live(left: AbortSignal): Promise<string> {
    const over = new AbortController();
    try {
      const found = await adopt(this.command.workDir, this.#deps, left);
      const { apart, trial } = this.command;
      const obstacle = found?.isApart === true ? null : await isolationObstacle(this.command, this.#deps);
      const couldBeIsolated =
        found?.isApart === false &&
        this.#deps.privileged !== null &&
        apart !== undefined &&
        obstacle === null;
      // A trial may fail, so a running command of the operator's is not restarted for one.
      this.isBeside = couldBeIsolated && trial === undefined;
      this.whyNotIsolated = couldBeIsolated && trial !== undefined ? NOT_YET_TRIED : obstacle;
      const running =
        found ?? (await start(this.command, this.#deps, { mayIsolate: obstacle === null, signal: left }));
      this.pid = running.pid;
      if (running.isApart) void this.#watchTrial(over.signal);
      this.#log.info({ pid: running.pid }, found === null ? "started a process" : "found a process running");
      this.#watcher.started?.();
      return await Promise.race([running.ended, aborted(left, over.signal)]);
    } catch (error) {
      return error instanceof Error ? error.message : String(error);
    } finally {
      over.abort();
    }
  }

  async #watchTrial(signal: AbortSignal): Promise<void> {
    const { apart, trial } = this.command;
    try {
      if (apart !== undefined && (await trial?.passes(signal)) === false)
        await this.#deps.privileged?.({ do: "signal", unit: apart.unit, signal: "SIGKILL" });
    } catch (err) {
      if (!signal.aborted) this.#log.warn({ err }, "the isolation trial of a process could not be finished");
    }
  }

  async #boundOutput(): Promise<void> {
    if (this.pid === null || this.#isBounding) return;
    this.#isBounding = true;
    try {
      await boundOutput(this.command.workDir);
    } catch (err) {
      this.#log.warn({ err }, "the output of a process cannot be bounded");
    } finally {
      this.#isBounding = false;
    }
  }
}

/** @param over ends the waiting */
async function aborted(signal: AbortSignal, over: AbortSignal): Promise<string> {
  if (!signal.aborted) await once(signal, "abort", { signal: over });
  return "left";
}

/** Waits for the end of a process, no longer than that. */
async function hasEnded(identity: ProcessIdentity, timeoutMs: number, clock: Clock): Promise<boolean> {
  const lateMs = clock.monotonicMs() + timeoutMs;
  while (isAlive(identity) && clock.monotonicMs() < lateMs) await clock.sleep(END_CHECK_MS);
  return !isAlive(identity);
}

function notEnding({ pid }: ProcessIdentity): Error {
  return new Error(`process ${pid} does not end`);
}

function signalGroup(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(-pid, signal);
  } catch {
    // All of it has ended.
  }
}
