import type { IntervalTimer, Clock } from "#agent/ports/clock.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";

interface Timer {
  readonly order: number;
  due: number;
  /** Repeat interval, or null for a one-shot timer. */
  readonly everyMs: number | null;
  readonly fire: () => void;
}

/**
 * A clock that tests advance manually. Timers fire in order of due time, then of creation. Starts at
 * 2026-01-01T00:00:00Z by default.
 */
export class FakeClock implements Clock {
  #elapsed = 0;
  #wall: number;
  #order = 0;
  #fired = 0;
  readonly #timers = new Set<Timer>();

  constructor(wallMs: number = Date.UTC(2026, 0, 1)) {
    this.#wall = wallMs;
  }

  now(): EpochMs {
    return epochMs(this.#wall);
  }

  monotonicMs(): number {
    return this.#elapsed;
  }

  /** Steps the wall clock without affecting the monotonic clock or timers. */
  jumpWall(byMs: number): void {
    this.#wall += byMs;
  }

  sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      if (signal?.aborted === true) {
        reject(signal.reason as Error);
        return;
      }
      const stop = (): void => {
        this.#timers.delete(timer);
        reject(signal?.reason as Error);
      };
      const timer = this.#add(ms, null, () => {
        signal?.removeEventListener("abort", stop);
        resolve();
      });
      signal?.addEventListener("abort", stop, { once: true });
    });
  }

  every(ms: number, callback: (lateMs: number) => void): IntervalTimer {
    const timer = this.#add(ms, ms, () => callback(0));
    /** Returns the interval's first future tick at or after `moment`. */
    const nextTickFrom = (moment: number): number => {
      const periods = Math.ceil((Math.max(moment, this.#elapsed + 1) - timer.due) / ms);
      return timer.due + periods * ms;
    };
    return {
      pause: (restMs, slackMs = 0) => {
        // Like the system clock, wake on a whole second if the slack allows, otherwise elsewhere within the slack.
        const latest = this.#elapsed + restMs;
        const second = Math.floor(latest / 1000) * 1000;
        timer.due = nextTickFrom(latest - second <= slackMs ? second : latest - slackMs / 2);
      },
      resume: () => {
        timer.due = Math.min(timer.due, nextTickFrom(this.#elapsed));
      },
      [Symbol.dispose]: () => this.#timers.delete(timer),
    };
  }

  /** Number of pending sleeps and intervals. Zero once everything has been disposed. */
  get timers(): number {
    return this.#timers.size;
  }

  /** Timers that have fired so far. */
  get fired(): number {
    return this.#fired;
  }

  /** Advances the clock, letting promises and immediates run after each timer. */
  async advance(ms: number): Promise<void> {
    const end = this.#elapsed + ms;
    for (let timer = this.#next(end); timer !== null; timer = this.#next(end)) {
      this.#fire(timer);
      await flushEventLoop();
    }
    this.#moveTo(end);
    await flushEventLoop();
  }

  /** Advances the clock synchronously: timer callbacks run, but promises do not. */
  advanceSync(ms: number): void {
    const end = this.#elapsed + ms;
    for (let timer = this.#next(end); timer !== null; timer = this.#next(end)) this.#fire(timer);
    this.#moveTo(end);
  }

  /** Advances the clock in steps until the condition holds. Throws after `limitMs` of virtual time. */
  async until(condition: () => boolean, limitMs = 60_000, stepMs = 10): Promise<void> {
    const end = this.#elapsed + limitMs;
    await flushEventLoop();
    while (!condition()) {
      if (this.#elapsed >= end)
        throw new Error(`not so within ${limitMs} ms of virtual time: ${String(condition)}`);
      await this.advance(stepMs);
    }
  }

  #add(ms: number, everyMs: number | null, fire: () => void): Timer {
    this.#order += 1;
    const timer = { order: this.#order, due: this.#elapsed + Math.max(0, ms), everyMs, fire };
    this.#timers.add(timer);
    return timer;
  }

  #next(end: number): Timer | null {
    let first: Timer | null = null;
    for (const timer of this.#timers) {
      if (timer.due > end) continue;
      if (first === null || timer.due < first.due || (timer.due === first.due && timer.order < first.order)) {
        first = timer;
      }
    }
    return first;
  }

  #fire(timer: Timer): void {
    this.#moveTo(timer.due);
    this.#fired += 1;
    if (timer.everyMs === null) this.#timers.delete(timer);
    else timer.due += Math.max(1, timer.everyMs);
    timer.fire();
  }

  #moveTo(elapsed: number): void {
    if (elapsed <= this.#elapsed) return;
    this.#wall += elapsed - this.#elapsed;
    this.#elapsed = elapsed;
  }
}

/** Runs pending promises and immediates, twice, because one may schedule another. */
async function flushEventLoop(): Promise<void> {
  for (let i = 0; i < 2; i += 1) await new Promise((resolve) => setImmediate(resolve));
}
