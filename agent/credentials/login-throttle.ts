import type { Clock } from "#agent/ports/clock.ts";
import type { AttemptSource, LoginThrottle } from "#agent/ports/credentials.ts";
import { AppError } from "#shared/errors/app-error.ts";
import {
  failureCountAt,
  indexToEvict,
  indexToAdmit,
  NO_FAILED_LOGINS,
  addFailure,
  type FailedLogins,
} from "#shared/lib/login-queue-priority.ts";
import { FAILED_LOGIN_SOURCES_MAX, QUEUED_LOGINS_MAX } from "#shared/lib/limits.ts";

/** Default time for which a throttled caller's failed login blocks all throttled callers. */
const DEFAULT_PENALTY_MS = 2000;
const QUEUE_WAIT_MS_MAX = 30_000;

interface Waiter {
  readonly name: string;
  /** Whether any of the caller names that this login attempt counts against has too many failures. */
  readonly throttled: boolean;
  readonly enter: () => void;
  readonly refuse: () => void;
}

/**
 * Runs credential checks one at a time. The caller with the fewest failed attempts goes first, so a brute-force flood
 * delays other callers by at most one check. Callers with too many failures are throttled: each further failure blocks
 * all throttled callers for `penaltyMs`. A success adds no delay. Attempts in flight count as failures, so parallel
 * attempts gain nothing.
 */
export class QueuedLoginThrottle implements LoginThrottle {
  readonly #clock: Clock;
  readonly #penaltyMs: number;
  /** Failed login attempts by caller name, least recent first. */
  readonly #failures = new Map<string, FailedLogins>();
  readonly #inFlight = new Map<string, number>();
  /** Waiting login attempts, oldest first. */
  #queue: readonly Waiter[] = [];
  #checking = false;
  #penaltyActive = false;

  constructor(deps: { readonly clock: Clock }, options: { readonly penaltyMs?: number } = {}) {
    this.#clock = deps.clock;
    this.#penaltyMs = options.penaltyMs ?? DEFAULT_PENALTY_MS;
  }

  isThrottled({ name, free }: AttemptSource): boolean {
    return this.#countOf(name) >= free;
  }

  async attempt<T>(
    sources: readonly [AttemptSource, ...AttemptSource[]],
    check: () => Promise<T>,
    isWrong: (found: T) => boolean,
  ): Promise<T> {
    const throttled = sources.some((one) => this.isThrottled(one));
    for (const { name } of sources) this.#inFlight.set(name, (this.#inFlight.get(name) ?? 0) + 1);
    let wrong = false;
    try {
      await this.#waitForTurn(sources[0].name, throttled);
      try {
        const found = await check();
        wrong = isWrong(found);
        return found;
      } finally {
        if (throttled && wrong) this.#startPenalty();
        this.#checking = false;
        this.#admitNext();
      }
    } finally {
      for (const { name } of sources) this.#finishAttempt(name, wrong);
    }
  }

  #waitForTurn(name: string, throttled: boolean): Promise<void> {
    return new Promise((resolve, reject) => {
      const abort = new AbortController();
      const leave = (): void => {
        abort.abort();
        this.#queue = this.#queue.filter((one) => one !== waiter);
      };
      const waiter: Waiter = {
        name,
        throttled,
        enter: () => {
          leave();
          resolve();
        },
        refuse: () => {
          leave();
          reject(
            throttled
              ? this.#tooManyAttemptsError()
              : new AppError("overloaded", { what: "the number of pending password checks" }),
          );
        },
      };
      this.#queue = [...this.#queue, waiter];
      void this.#clock.sleep(QUEUE_WAIT_MS_MAX, abort.signal).then(waiter.refuse, () => undefined);
      if (this.#queue.length > QUEUED_LOGINS_MAX)
        this.#queue[indexToEvict(this.#countsOf(this.#queue))]?.refuse();
      this.#admitNext();
    });
  }

  #tooManyAttemptsError(): AppError {
    return new AppError("too_many_attempts", { retry_after_s: Math.ceil(this.#penaltyMs / 1000) });
  }

  #admitNext(): void {
    if (this.#checking) return;
    const ready = this.#penaltyActive ? this.#queue.filter(({ throttled }) => !throttled) : this.#queue;
    const next = ready[indexToAdmit(this.#countsOf(ready))];
    if (next === undefined) return;
    this.#checking = true;
    next.enter();
  }

  #startPenalty(): void {
    this.#penaltyActive = true;
    const open = (): void => {
      this.#penaltyActive = false;
      this.#admitNext();
    };
    void this.#clock.sleep(this.#penaltyMs).then(open);
  }

  #countsOf(queue: readonly Waiter[]): number[] {
    return queue.map(({ name }) => this.#countOf(name));
  }

  #countOf(name: string): number {
    const wrong = failureCountAt(this.#failures.get(name) ?? NO_FAILED_LOGINS, this.#clock.monotonicMs());
    return wrong + (this.#inFlight.get(name) ?? 0);
  }

  #finishAttempt(name: string, wrong: boolean): void {
    const left = (this.#inFlight.get(name) ?? 1) - 1;
    if (left === 0) this.#inFlight.delete(name);
    else this.#inFlight.set(name, left);
    if (!wrong) return;
    const failures = addFailure(this.#failures.get(name) ?? NO_FAILED_LOGINS, this.#clock.monotonicMs());
    this.#failures.delete(name);
    this.#failures.set(name, failures);
    const [oldest] = this.#failures.keys();
    if (this.#failures.size > FAILED_LOGIN_SOURCES_MAX && oldest !== undefined) this.#failures.delete(oldest);
  }
}
