import type { Clock } from "#agent/ports/clock.ts";
import type { EngineSetting } from "#agent/ports/engines.ts";
import type { Log } from "#agent/ports/log.ts";
import { EngineUnreachable, type Engine } from "#agent/databases/engines/engine.ts";
import type { Supervisor } from "#agent/supervision/supervisor.ts";
import { Rounds } from "#agent/supervision/rounds.ts";

/** Drivers also note now how far the data goes. */
const LOOK_EVERY_MS = 1000;
/** How long a database may neither answer nor do anything. Milliseconds. */
const HANGS_MS_MAX = 20_000;
/** Longest a process may take to be gone after it was killed. Milliseconds. */
const KILL_MS = 5000;

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly engine: Pick<Engine, "report">;
  readonly supervisor: Pick<Supervisor, "activityOf" | "kill">;
  /** Its process is another one than at the last look. */
  readonly restarted: () => void;
  /** It has found out since the last look that its data differs from that of its master. */
  readonly diverged: () => void;
}

/**
 * Restarts a database that hangs. One that does not answer because it works, as while it loads a lot of data, uses processor time and is
 * left alone.
 */
export class HangWatch implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #workDir: string;
  readonly #rounds: Rounds;
  /** Since when it does nothing, and how much processor time it had used by then. */
  #idle: { readonly sinceMs: number; readonly ticks: number } | null = null;
  #uptimeS = 0;
  #hasDiverged = false;

  constructor(deps: Deps, { workDir }: Pick<EngineSetting, "workDir">) {
    this.#deps = deps;
    this.#workDir = workDir;
    this.#rounds = new Rounds(deps, async () => {
      await this.#look().catch((err: unknown) =>
        deps.log.warn({ err }, "a database that hangs does not end"),
      );
      return LOOK_EVERY_MS;
    });
  }

  start(): void {
    this.#rounds.start();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#rounds[Symbol.asyncDispose]();
  }

  async #look(): Promise<void> {
    const { clock, engine, log, supervisor, restarted, diverged } = this.#deps;
    const answers = await engine.report().then(
      ({ uptimeS, diverged: hasDiverged = false }) => {
        if (uptimeS < this.#uptimeS) restarted();
        if (hasDiverged && !this.#hasDiverged) diverged();
        this.#uptimeS = uptimeS;
        this.#hasDiverged = hasDiverged;
        return true;
      },
      (error: unknown) => !(error instanceof EngineUnreachable) || error.isLasting,
    );
    const ticks = answers ? null : ((await supervisor.activityOf(this.#workDir))?.cpuTicks ?? null);
    const nowMs = clock.monotonicMs();
    if (ticks === null || ticks !== this.#idle?.ticks) {
      this.#idle = ticks === null ? null : { sinceMs: nowMs, ticks };
    } else if (nowMs - this.#idle.sinceMs >= HANGS_MS_MAX) {
      this.#idle = null;
      log.warn({}, "a database hangs and is restarted");
      await supervisor.kill(this.#workDir, { timeoutMs: KILL_MS });
    }
  }
}
