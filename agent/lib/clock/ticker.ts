import type { IntervalTimer } from "#agent/ports/clock.ts";

interface Interval {
  readonly ms: number;
  readonly callback: (lateMs: number) => void;
  dueMs: number;
}

/** A system timer may fire this much early relative to the finer-grained monotonic clock. */
const TIMER_TOLERANCE_MS = 1;
/** Timers with enough slack are aligned to multiples of these periods, preferring the first, to share wake-ups. */
const ALIGNMENTS_MS = [1000, 500];

/**
 * Runs periodic callbacks from one timer. Each is due at whole multiples of its period, so periods that divide each
 * other share a wake-up; wake-ups dominate an idle agent's CPU cost. Ticks missed while the process was stalled result
 * in a single call.
 */
export class Ticker {
  readonly #nowMs: () => number;
  readonly #intervals = new Set<Interval>();
  #timer: NodeJS.Timeout | null = null;
  #timerAtMs = Infinity;
  #arming = false;

  constructor(deps: { readonly nowMs: () => number }) {
    this.#nowMs = deps.nowMs;
  }

  /** Calls `callback` every `ms` milliseconds until disposed. The first call comes after 0.5 to 1.5 periods. */
  every(ms: number, callback: (lateMs: number) => void): IntervalTimer {
    const interval: Interval = { ms, callback, dueMs: Math.round(this.#nowMs() / ms + 1) * ms };
    this.#intervals.add(interval);
    this.#arm();
    return {
      pause: (pauseMs, slackMs = 0) => {
        const now = this.#nowMs();
        const latestMs = Math.ceil((now + pauseMs - TIMER_TOLERANCE_MS) / ms) * ms;
        const aligned = ALIGNMENTS_MS.map((shared) => Math.floor(latestMs / shared) * shared);
        const requestedMs = aligned.find((at) => latestMs - at <= slackMs && at % ms === 0) ?? latestMs;
        interval.dueMs = Math.max(nextMultiple(ms, now), requestedMs);
        this.#arm();
      },
      resume: () => {
        const dueMs = nextMultiple(ms, this.#nowMs());
        if (dueMs >= interval.dueMs) return;
        interval.dueMs = dueMs;
        this.#arm();
      },
      [Symbol.dispose]: () => {
        this.#intervals.delete(interval);
        if (this.#intervals.size === 0) this.#disarm();
      },
    };
  }

  /** Sets the timer once, at the end of this event loop iteration, because Node wakes up even for cleared timers. */
  #arm(): void {
    if (this.#arming) return;
    this.#arming = true;
    setImmediate(() => {
      this.#arming = false;
      this.#armNow();
    });
  }

  #armNow(): void {
    let next = Infinity;
    for (const { dueMs } of this.#intervals) next = Math.min(next, dueMs);
    if (next === Infinity || (this.#timer !== null && this.#timerAtMs === next)) return;
    this.#disarm();
    this.#timerAtMs = next;
    // Clamp the delay: slow callbacks can make it negative, which Node warns about. Add the tolerance, because firing
    // early would need a second wake-up.
    this.#timer = setTimeout(
      () => this.#tick(),
      Math.max(0, Math.ceil(next - this.#nowMs())) + TIMER_TOLERANCE_MS,
    );
    this.#timer.unref();
  }

  #disarm(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
    this.#timerAtMs = Infinity;
  }

  #tick(): void {
    this.#disarm();
    const now = this.#nowMs();
    try {
      for (const interval of this.#intervals) {
        if (interval.dueMs > now + TIMER_TOLERANCE_MS) continue;
        const lateMs = Math.max(0, now - interval.dueMs);
        interval.dueMs = nextMultiple(interval.ms, now);
        interval.callback(lateMs);
      }
    } finally {
      this.#arm();
    }
  }
}

/** Returns the next multiple of `ms`. A multiple within the timer tolerance of now counts as already passed. */
function nextMultiple(ms: number, nowMs: number): number {
  return (Math.floor((nowMs + TIMER_TOLERANCE_MS) / ms) + 1) * ms;
}
