import {
  failureCountAt,
  NO_FAILED_LOGINS,
  addFailure,
  type FailedLogins,
} from "#shared/lib/login-queue-priority.ts";
import { FAILED_LOGIN_SOURCES_MAX } from "#shared/lib/limits.ts";

/** Different wrong passwords that an address may send without delay. */
export const FREE_ATTEMPTS = 10;
/** After the free attempts, each wrong password blocks the address's logins for this long. */
export const BLOCKED_MS = 2000;
/** Maximum number of wrong passwords remembered per client address. */
const DIGESTS_MAX = 32;

export type Verdict = "right" | "wrong" | "throttled";

interface Attempt {
  readonly source: string;
  /** Identifies the password that was sent. */
  readonly digest: string;
  readonly isRight: boolean;
}

/**
 * Limits password guesses per address. A repeated wrong password counts once, so that a client with an outdated password does not lock out the
 * other clients of its host.
 */
export class PasswordThrottle {
  /** Failed logins by client address, least recent first. */
  readonly #failuresBySource = new Map<
    string,
    { readonly failures: FailedLogins; readonly digests: readonly string[] }
  >();

  check({ source, digest, isRight }: Attempt, nowMs: number): Verdict {
    const { failures = NO_FAILED_LOGINS, digests = [] } = this.#failuresBySource.get(source) ?? {};
    if (digests.includes(digest)) return "wrong";
    // A blocked address is refused even with the right password, or the reply would still confirm a guess.
    if (failureCountAt(failures, nowMs) >= FREE_ATTEMPTS && nowMs - failures.lastMs < BLOCKED_MS)
      return "throttled";
    if (isRight) return "right";
    this.#failuresBySource.delete(source);
    this.#failuresBySource.set(source, {
      failures: addFailure(failures, nowMs),
      digests: [...digests, digest].slice(-DIGESTS_MAX),
    });
    const [oldest] = this.#failuresBySource.keys();
    if (this.#failuresBySource.size > FAILED_LOGIN_SOURCES_MAX && oldest !== undefined)
      this.#failuresBySource.delete(oldest);
    return "wrong";
  }
}
