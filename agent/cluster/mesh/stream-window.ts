import type { Clock } from "#agent/ports/clock.ts";

/** The delay that byte streams may add to other traffic on their path. */
const QUEUE_TARGET_MS = 25;
const WINDOW_BYTES_MIN = 16 * 1024;
/**
 * Each period begins with a pause at the smallest window, which empties the queue and shows the path's own round trip.
 * Periods follow the wall clock so that all hosts pause together: otherwise each would take the others' queue for
 * distance, and add its own.
 */
const PERIOD_MS = 10_000;
const PAUSE_MS = 250;

/**
 * Limits the bytes in flight on a stream channel by the queueing delay that they cause, like LEDBAT (RFC 6817). TCP
 * alone fills the buffer of a slow link, in which heartbeats and lease renewals would then wait for seconds.
 */
export class SendWindow {
  readonly #clock: Pick<Clock, "now">;
  #bytes = 2 * WINDOW_BYTES_MIN;
  #period = 0;
  /** The shortest round trips of this period and of the one before. */
  #shortestMs = Infinity;
  #shortestBeforeMs = Infinity;

  constructor(clock: Pick<Clock, "now">) {
    this.#clock = clock;
  }

  get bytes(): number {
    return this.#clock.now() % PERIOD_MS < PAUSE_MS ? WINDOW_BYTES_MIN : this.#bytes;
  }

  /** Records acknowledged bytes, with the round trip of the last and the amount in flight once it was sent. */
  acknowledge(bytes: number, roundTripMs: number, inFlightBytes: number): void {
    const period = Math.floor(this.#clock.now() / PERIOD_MS);
    if (period !== this.#period)
      [this.#period, this.#shortestBeforeMs, this.#shortestMs] = [period, this.#shortestMs, Infinity];
    this.#shortestMs = Math.min(this.#shortestMs, roundTripMs);
    const targetMs = Math.min(this.#shortestMs, this.#shortestBeforeMs) + QUEUE_TARGET_MS;
    // In one round trip, the window changes by the ratio of the target to the measured time, and at most doubles.
    const gain = Math.min(1, targetMs / roundTripMs - 1);
    // A window that is mostly unused has not been tested against the path.
    if (gain > 0 && inFlightBytes < this.#bytes / 2) return;
    this.#bytes = Math.max(WINDOW_BYTES_MIN, this.#bytes + gain * bytes);
  }
}
