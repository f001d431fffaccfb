import type { Clock } from "#agent/ports/clock.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import type { Log } from "#agent/ports/log.ts";
import { EngineUnreachable, type Engine } from "#agent/databases/engines/engine-interface.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { Loop } from "#agent/lib/wakeable-loop.ts";

/** Interval between checks for a hung database. Drivers also rely on them to record the replication position. */
const POLL_INTERVAL_MS = 1000;
/** A database counts as hung after this long without a response or CPU use. */
const HANG_TIMEOUT_MS = 20_000;
const KILL_TIMEOUT_MS = 5000;

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly engine: Pick<Engine, "report">;
  readonly supervisor: Pick<Supervisor, "activityOf" | "kill">;
  readonly restarted: () => void;
  /** Called when the database first reports that it has diverged from its primary. */
  readonly diverged: () => void;
}

/** Restarts a hung database. An unresponsive one that uses CPU time, for example to load data, is left alone. */
export class HangMonitor implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #workDir: string;
  readonly #loop: Loop;
  /** When the unresponsive database process became idle, and its CPU time at that point. */
  #idle: { readonly sinceMs: number; readonly ticks: number } | null = null;
  #uptimeS = 0;
  #hasDiverged = false;

  constructor(deps: Deps, { workDir }: Pick<EngineSetting, "workDir">) {
    this.#deps = deps;
    this.#workDir = workDir;
    this.#loop = new Loop(deps, async () => {
      await this.#poll().catch((err: unknown) => deps.log.warn({ err }, "failed to kill a hung database"));
      return POLL_INTERVAL_MS;
    });
  }

  start(): void {
    this.#loop.start();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#loop[Symbol.asyncDispose]();
  }

  async #poll(): Promise<void> {
    const { clock, engine, log, supervisor, restarted, diverged } = this.#deps;
    const isResponsive = await engine.report().then(
      ({ uptimeS, diverged: hasDiverged = false }) => {
        if (uptimeS < this.#uptimeS) restarted();
        if (hasDiverged && !this.#hasDiverged) diverged();
        this.#uptimeS = uptimeS;
        this.#hasDiverged = hasDiverged;
        return true;
      },
      (error: unknown) => !(error instanceof EngineUnreachable) || error.needsOperator,
    );
    const ticks = isResponsive ? null : ((await supervisor.activityOf(this.#workDir))?.cpuTicks ?? null);
    const nowMs = clock.monotonicMs();
    if (ticks === null || ticks !== this.#idle?.ticks) {
      this.#idle = ticks === null ? null : { sinceMs: nowMs, ticks };
    } else if (nowMs - this.#idle.sinceMs >= HANG_TIMEOUT_MS) {
      this.#idle = null;
      log.warn({}, "restarting a hung database");
      await supervisor.kill(this.#workDir, { timeoutMs: KILL_TIMEOUT_MS });
    }
  }
}
