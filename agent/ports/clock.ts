import type { EpochMs } from "#shared/lib/time.ts";

/** The agent's time source. The wall clock is only for timestamps; delays and ages are monotonic. */
export interface Clock {
  /** Wall-clock time; may jump. */
  now(): EpochMs;
  /** Milliseconds from an arbitrary start, never going back. */
  monotonicMs(): number;
  /** How long the process has waited for a CPU in total. */
  cpuWaitMs?(): number;
  /** Resolves after `ms`, or rejects with the signal's reason. Does not keep the process alive. */
  sleep(ms: number, signal?: AbortSignal): Promise<void>;
  /**
   * Calls back every `ms` until disposed, passing how late the tick is. Does not keep the process alive. For synchronous
   * work only: `Loop` (agent/lib/clock/loop.ts) repeats asynchronous work.
   */
  every(ms: number, callback: (lateMs: number) => void): IntervalTimer;
}

/** A running interval. Pause it when there is nothing to do, since wake-ups dominate an idle agent's cost. */
export interface IntervalTimer extends Disposable {
  /**
   * Suspends callbacks for `ms`, rounded up to the period, or until `resume`. The next callback may come up to
   * `slackMs` early if the process is awake anyway.
   */
  pause(ms: number, slackMs?: number): void;
  resume(): void;
}
