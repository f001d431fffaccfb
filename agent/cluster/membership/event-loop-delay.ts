/** Length of a window for measuring event loop delay. A delay is retained for one to two windows. */
const WINDOW_MS = 10_000;

/** Measures event loop delay from how late a timer fires. */
export class EventLoopDelay {
  #windowEndMs = 0;
  #worstMs = 0;
  #worstBeforeMs = 0;

  recordTick(nowMs: number, lateMs: number): void {
    if (nowMs >= this.#windowEndMs) {
      this.#windowEndMs = nowMs + WINDOW_MS;
      this.#worstBeforeMs = this.#worstMs;
      this.#worstMs = 0;
    }
    this.#worstMs = Math.max(this.#worstMs, lateMs);
  }

  /** Largest timer delay in the last 10 to 20 seconds. */
  get worstMs(): number {
    return Math.max(this.#worstMs, this.#worstBeforeMs);
  }
}
