/** A gap between wake-ups longer than this means that the process stalled, and socket data may be that old. */
const STALL_MS = 1500;

/**
 * Estimates the earliest monotonic time at which an incoming message may have been sent; normally now. After a process
 * stall, sockets hold old data, so messages are dated to the start of the stall until a timer fires on time.
 */
export class SendTimeEstimator {
  #awakeMs: number;
  #stalledSinceMs: number | null = null;

  constructor(nowMs: number) {
    this.#awakeMs = nowMs;
  }

  /** Records a timer tick, to detect process stalls. Called at least once a second. */
  onTimer(nowMs: number, lateMs: number): void {
    this.#detectStall(nowMs);
    if (lateMs < STALL_MS) this.#stalledSinceMs = null;
  }

  sentMs(nowMs: number): number {
    this.#detectStall(nowMs);
    return this.#stalledSinceMs ?? nowMs;
  }

  #detectStall(nowMs: number): void {
    if (nowMs - this.#awakeMs > STALL_MS) this.#stalledSinceMs ??= this.#awakeMs;
    this.#awakeMs = nowMs;
  }
}
