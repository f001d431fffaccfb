// A token bucket whose whole state is the time at which it is full again, so that a record can store it.

export interface RateLimit {
  readonly burst: number;
  /** How long it takes to regain one token. */
  readonly refillMs: number;
}

/** Returns when the bucket is full again after a token is taken at `now`. */
export function takeToken({ refillMs }: RateLimit, refilledAt: number, now: number): number {
  return Math.max(refilledAt, now) + refillMs;
}

/** Returns the time from which the bucket has a token. */
export function nextTokenAt({ burst, refillMs }: RateLimit, refilledAt: number): number {
  return refilledAt - (burst - 1) * refillMs;
}
