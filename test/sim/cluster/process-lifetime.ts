import type { Schedule } from "./virtual-time.ts";
import type { IntervalTimer, Clock } from "#agent/ports/clock.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";

/** Kinds of I/O at which a simulated process may crash. */
export type CrashPoint = "disk" | "network" | "join";

/**
 * Delivers all simulated events to one process. After the process exits, events are dropped and its promises never
 * settle. While it is frozen (SIGSTOP), events are queued in order.
 */
export class ProcessLifetime {
  readonly #schedule: Schedule;
  readonly #mayDie: (at: CrashPoint) => boolean;
  #alive = true;
  #frozen = false;
  #held: (() => void)[] = [];

  constructor(deps: { readonly schedule: Schedule; readonly mayDie: (at: CrashPoint) => boolean }) {
    this.#schedule = deps.schedule;
    this.#mayDie = deps.mayDie;
  }

  get alive(): boolean {
    return this.#alive;
  }

  get frozen(): boolean {
    return this.#frozen;
  }

  end(): void {
    this.#alive = false;
    this.#held = [];
  }

  freeze(): void {
    this.#frozen = true;
  }

  thaw(): void {
    this.#frozen = false;
    const held = this.#held;
    this.#held = [];
    for (const run of held) this.enter(run);
  }

  enter(run: () => void): void {
    if (!this.#alive) return;
    if (this.#frozen) this.#held.push(run);
    else run();
  }

  after(ms: number, run: () => void): void {
    this.#schedule.after(ms, () => this.enter(run));
  }

  /** Returns true if the process is already dead or randomly crashes at this point. */
  dies(at: CrashPoint): boolean {
    return !this.#alive || this.#mayDie(at);
  }
}

/** A host's clock rate relative to simulation time, and its wall clock offset. */
export interface HostTime {
  readonly rate: number;
  wallOffsetMs: number;
}

const EPOCH_MS = Date.UTC(2026, 0, 1);

/** A simulated host's clock, with timers bound to one process's lifetime. */
export class ProcessClock implements Clock {
  readonly #schedule: Schedule;
  readonly #lifetime: ProcessLifetime;
  readonly #time: HostTime;

  constructor(deps: {
    readonly schedule: Schedule;
    readonly life: ProcessLifetime;
    readonly time: HostTime;
  }) {
    this.#schedule = deps.schedule;
    this.#lifetime = deps.life;
    this.#time = deps.time;
  }

  now(): EpochMs {
    const { rate, wallOffsetMs } = this.#time;
    return epochMs(Math.round(EPOCH_MS + this.#schedule.nowMs * rate + wallOffsetMs));
  }

  monotonicMs(): number {
    return this.#schedule.nowMs * this.#time.rate;
  }

  sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      if (signal?.aborted === true) {
        reject(signal.reason as Error);
        return;
      }
      const stop = (): void => reject(signal?.reason as Error);
      signal?.addEventListener("abort", stop, { once: true });
      this.#lifetime.after(ms / this.#time.rate, () => {
        signal?.removeEventListener("abort", stop);
        resolve();
      });
    });
  }

  /** Calls `callback` periodically. Like `setInterval`, it skips missed ticks. */
  every(ms: number, callback: (lateMs: number) => void): IntervalTimer {
    let [setMs, dueMs, turn, stopped] = [this.monotonicMs(), 0, 0, false];
    const at = (due: number): void => {
      dueMs = due;
      turn += 1;
      const mine = turn;
      this.#lifetime.after(Math.max(0, dueMs - this.monotonicMs()) / this.#time.rate, () => {
        if (stopped || turn !== mine) return;
        setMs = this.monotonicMs();
        const lateMs = Math.max(0, setMs - dueMs);
        at(setMs + ms);
        callback(lateMs);
      });
    };
    /** Returns the time of the first future tick at or after `momentMs`. */
    const firstFrom = (momentMs: number): number => {
      const from = Math.max(momentMs, this.monotonicMs() + 1);
      return setMs + Math.max(1, Math.ceil((from - setMs) / ms)) * ms;
    };
    at(setMs + ms);
    return {
      pause: (restMs, slackMs = 0) => at(firstFrom(this.monotonicMs() + restMs - slackMs)),
      resume: () => {
        const due = firstFrom(this.monotonicMs());
        if (due < dueMs) at(due);
      },
      [Symbol.dispose]: () => {
        stopped = true;
      },
    };
  }
}
