// oxlint-disable-next-line no-restricted-imports -- the signal pipes are in a directory of root's
import { closeSync, constants, openSync } from "node:fs";

import type { Target } from "./watchdog-messages.ts";
import { isAlive, type ProcessIdentity } from "#agent/host/supervision/process-identity.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import type { PipelineConnection } from "#agent/lib/redis-pipeline-connection.ts";
import { ENGINE_FENCE_MS, ENGINE_LEASE_MS, ENGINE_RESTART_GRACE_MS } from "#shared/lib/limits.ts";
import type { Command } from "./fence-commands.ts";
import { DISMISS, GuardProcess, GuardUnavailable } from "./guard-process.ts";

/** The delay after a guard could not be run at all. */
const UNAVAILABLE_RETRY_MS = 10_000;
/** A guard without a watchdog exits soon after its lease has ended. */
const INHERITED_MS_MAX = ENGINE_RESTART_GRACE_MS + ENGINE_LEASE_MS;

interface Deps {
  readonly target: () => Target;
  readonly fence: () => readonly Command[];
  /** Logs in, and returns Redis's `timeout` for idle clients in milliseconds, or 0. */
  readonly logIn: (connection: PipelineConnection) => Promise<number>;
  /** Called when a guard was armed, took over, or needs a replacement. */
  readonly onChange: () => void;
}

interface Attempt {
  readonly guard: GuardProcess;
  /** What the guard was started for. */
  readonly key: string;
  done: Promise<void>;
  hasFence: boolean;
  replaceAtMs: number;
}

/**
 * Keeps a guard process beside a primary, so that its fence does not depend on the watchdog. Redis drops the queued
 * commands of a closed connection, so no timer inside Redis outlasts the process that set it. A guard is dismissed
 * only once its replacement has taken over, also across a restart of the watchdog.
 */
export class LeaseGuard {
  /** Why no guard can run. */
  problem: string | null = null;
  /** Whether a guard's death may have stopped Redis. */
  mayHaveStopped = false;
  readonly #deps: Deps;
  /** Oldest first. */
  #attempts: Attempt[] = [];
  #inherited: readonly ProcessIdentity[] = [];
  #untilMs = 0;
  #retryAtMs = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** The guards that the next watchdog must dismiss. */
  get processes(): readonly ProcessIdentity[] {
    return [...this.#inherited, ...this.#attempts.flatMap(({ guard }) => guard.identity ?? [])];
  }

  get isArmed(): boolean {
    return this.#attempts.some(({ guard }) => guard.isArmed);
  }

  /** Whether a guard has the fence, or none can run. */
  get isSettled(): boolean {
    return this.problem !== null || this.#attempts.at(-1)?.hasFence === true;
  }

  /**
   * Takes over the guards of the previous watchdog. That may have died before it continued Redis, or before it recorded
   * a guard, and no exit of its guards is reported here. So Redis counts as stopped for as long as any can be left.
   */
  inherit(processes: readonly ProcessIdentity[]): void {
    this.#inherited = processes;
    const untilMs = uptimeMs() + INHERITED_MS_MAX;
    const suspect = (): void => {
      this.mayHaveStopped = true;
      this.#deps.onChange();
      if (uptimeMs() < untilMs) setTimeout(suspect, ENGINE_FENCE_MS).unref();
    };
    suspect();
  }

  renew(untilMs: number): void {
    this.#untilMs = untilMs;
    for (const { guard } of this.#attempts) guard.renew(untilMs);
  }

  /** Starts a guard if there is no current one. Resolves once it has the fence, or cannot run. */
  ensure(): Promise<void> {
    const { process: redis } = this.#deps.target();
    const key = JSON.stringify([redis, this.#deps.fence()]);
    const latest = this.#attempts.at(-1);
    if (latest?.key === key && uptimeMs() < latest.replaceAtMs) {
      if (latest.hasFence) this.#dismissOlder(latest);
      return latest.done;
    }
    if (uptimeMs() < this.#retryAtMs) return Promise.resolve();
    const guard = new GuardProcess(this.#deps.target(), redis && isAlive(redis) ? redis.pid : 0);
    const attempt = { guard, key, done: Promise.resolve(), hasFence: false, replaceAtMs: Infinity };
    guard.renew(this.#untilMs);
    this.#attempts.push(attempt);
    return (attempt.done = this.#run(attempt));
  }

  /** Continues a Redis that a guard's death has stopped. */
  resume(): void {
    const { process: redis, signalPipes } = this.#deps.target();
    if (this.mayHaveStopped && signalPipes) signalUnit(`${signalPipes}/CONT`);
    if (this.mayHaveStopped && redis) signal(redis, "SIGCONT", -redis.pid);
    this.mayHaveStopped = false;
  }

  /** Dismisses all guards of a Redis that needs none. */
  dismiss(): void {
    this.#dismissOlder(null);
    this.resume();
  }

  async #run(attempt: Attempt): Promise<void> {
    try {
      await Promise.race([this.#setUp(attempt), attempt.guard.ended]);
    } catch (error) {
      attempt.replaceAtMs = 0;
      // An armed guard stays until the next is armed.
      if (!attempt.guard.isArmed) this.#dismissWhere((one) => one === attempt);
      if (!(error instanceof GuardUnavailable)) throw error;
      this.problem = `the primary would keep accepting writes if its agent and lease watchdog both died, because its lease guard does not start (${error.message}); install perl`;
      this.#retryAtMs = uptimeMs() + UNAVAILABLE_RETRY_MS;
    }
  }

  async #setUp(attempt: Attempt): Promise<void> {
    const { guard } = attempt;
    const { fence, logIn, onChange } = this.#deps;
    const replace = (): void => {
      [attempt.hasFence, attempt.replaceAtMs] = [false, 0];
      onChange();
    };
    const onKilled = (): void => {
      this.mayHaveStopped = true;
      replace();
    };
    const arm = async (): Promise<void> => {
      await guard.start(onKilled);
      const older = this.#attempts.slice(0, Math.max(0, this.#attempts.indexOf(attempt)));
      this.#dismissWhere((one) => !one.hasFence && older.includes(one));
      onChange();
    };
    const [, idleTimeoutMs] = await Promise.all([arm(), logIn(guard.connection)]);
    await guard.handOver(fence());
    if (attempt.replaceAtMs === 0) return;
    // A reply means that the guard has sent its fence.
    guard.connection.socket.once("data", replace);
    void guard.connection.closed.then(replace);
    if (idleTimeoutMs > 0) attempt.replaceAtMs = uptimeMs() + idleTimeoutMs / 2;
    [attempt.hasFence, this.problem] = [true, null];
    onChange();
  }

  /** Dismisses all guards other than the latest. */
  #dismissOlder(latest: Attempt | null): void {
    for (const one of this.#inherited) signal(one, DISMISS);
    this.#inherited = [];
    this.#dismissWhere((one) => one !== latest);
  }

  #dismissWhere(isObsolete: (attempt: Attempt) => boolean): void {
    const obsolete = this.#attempts.filter(isObsolete);
    this.#attempts = this.#attempts.filter((one) => !obsolete.includes(one));
    for (const { guard } of obsolete) guard.dismiss();
  }
}

function signalUnit(pipe: string): void {
  try {
    closeSync(openSync(pipe, constants.O_WRONLY | constants.O_NONBLOCK));
  } catch {
    // The unit has exited, or was started without pipes.
  }
}

function signal(identity: ProcessIdentity, name: NodeJS.Signals, to = identity.pid): void {
  try {
    if (isAlive(identity)) process.kill(to, name);
  } catch {
    // The process has just exited, or is another user's.
  }
}
