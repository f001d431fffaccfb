/** The failure count resets after this long without a failed login. */
const RESET_AFTER_MS = 15 * 60_000;

/** One caller's failed login attempts. Times are monotonic. */
export interface FailedLogins {
  readonly count: number;
  readonly lastMs: number;
}

export const NO_FAILED_LOGINS: FailedLogins = { count: 0, lastMs: -Infinity };

export function failureCountAt({ count, lastMs }: FailedLogins, nowMs: number): number {
  return nowMs - lastMs < RESET_AFTER_MS ? count : 0;
}

export function addFailure(before: FailedLogins, nowMs: number): FailedLogins {
  return { count: failureCountAt(before, nowMs) + 1, lastMs: nowMs };
}

/**
 * Given the failure counts of queued logins (oldest first), picks the one with the fewest. Ties go to the newest,
 * because an attacker fills the queue while a legitimate user arrives once.
 */
export function indexToAdmit(failureCounts: readonly number[]): number {
  return failureCounts.lastIndexOf(Math.min(...failureCounts));
}

/** Picks the login to drop from a full queue: the one that would be served last. */
export function indexToEvict(failureCounts: readonly number[]): number {
  return failureCounts.indexOf(Math.max(...failureCounts));
}
