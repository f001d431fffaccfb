/** The failure count resets after this long without a failed login. */
const FORGET_MS = 15 * 60_000;

/** One caller's failed login attempts. Times are monotonic. */
export interface WrongGuesses {
  readonly count: number;
  readonly lastMs: number;
}

export const NO_GUESSES: WrongGuesses = { count: 0, lastMs: -Infinity };

export function countAt({ count, lastMs }: WrongGuesses, nowMs: number): number {
  return nowMs - lastMs < FORGET_MS ? count : 0;
}

export function oneMore(before: WrongGuesses, nowMs: number): WrongGuesses {
  return { count: countAt(before, nowMs) + 1, lastMs: nowMs };
}

/**
 * Given the failure counts of queued logins (oldest first), picks the one with the fewest. Ties go to the newest,
 * because an attacker fills the queue while a legitimate user arrives once.
 */
export function nextOf(waiting: readonly number[]): number {
  return waiting.lastIndexOf(Math.min(...waiting));
}

/** Picks the login to drop from a full queue: the one that would be served last. */
export function lastOf(waiting: readonly number[]): number {
  return waiting.indexOf(Math.max(...waiting));
}
