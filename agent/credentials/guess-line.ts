import type { Clock } from "#agent/ports/clock.ts";
import type { Guesser, GuessLimit } from "#agent/ports/credentials.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { countAt, lastOf, nextOf, NO_GUESSES, oneMore, type WrongGuesses } from "#shared/lib/guesses.ts";
import { GUESSERS_MAX, GUESSES_WAITING_MAX } from "#shared/lib/limits.ts";

/** Default time for which a throttled caller's failed attempt blocks all throttled callers. */
const EVERY_MS = 2000;
/** Maximum time a login attempt waits in the queue. */
const WAIT_MS_MAX = 30_000;

interface Waiting {
  /** Identifies the caller. */
  readonly name: string;
  /** Whether any of the names that this attempt counts against has too many failed attempts. */
  readonly slow: boolean;
  readonly enter: () => void;
  readonly refuse: () => void;
}

/**
 * Runs credential checks one at a time. The caller with the fewest failed attempts goes first, so a brute-force flood
 * delays other callers by at most one check. Callers with too many failures are throttled: each further failure blocks
 * all throttled callers for `penaltyMs`. A success adds no delay. Attempts in flight count as failures, so parallel
 * attempts gain nothing.
 */
export class GuessLine implements GuessLimit {
  readonly #clock: Clock;
  readonly #everyMs: number;
  /** Failed attempts by caller name, least recent first. */
  readonly #wrong = new Map<string, WrongGuesses>();
  readonly #underWay = new Map<string, number>();
  /** Waiting login attempts, oldest first. */
  #line: readonly Waiting[] = [];
  #checking = false;
  #closedToSlow = false;

  constructor(deps: { readonly clock: Clock }, options: { readonly everyMs?: number } = {}) {
    this.#clock = deps.clock;
    this.#everyMs = options.everyMs ?? EVERY_MS;
  }

  slows({ name, free }: Guesser): boolean {
    return this.#countOf(name) >= free;
  }

  async judge<T>(
    by: readonly [Guesser, ...Guesser[]],
    check: () => Promise<T>,
    isWrong: (found: T) => boolean,
  ): Promise<T> {
    const slow = by.some((one) => this.slows(one));
    for (const { name } of by) this.#underWay.set(name, (this.#underWay.get(name) ?? 0) + 1);
    let wrong = false;
    try {
      await this.#turn(by[0].name, slow);
      try {
        const found = await check();
        wrong = isWrong(found);
        return found;
      } finally {
        if (slow && wrong) this.#closeToSlow();
        this.#checking = false;
        this.#callNext();
      }
    } finally {
      for (const { name } of by) this.#end(name, wrong);
    }
  }

  #turn(name: string, slow: boolean): Promise<void> {
    return new Promise((resolve, reject) => {
      const over = new AbortController();
      const leave = (): void => {
        over.abort();
        this.#line = this.#line.filter((one) => one !== waiting);
      };
      const waiting: Waiting = {
        name,
        slow,
        enter: () => {
          leave();
          resolve();
        },
        refuse: () => {
          leave();
          reject(slow ? this.#tooMany() : new AppError("overloaded", { what: "the checking of passwords" }));
        },
      };
      this.#line = [...this.#line, waiting];
      void this.#clock.sleep(WAIT_MS_MAX, over.signal).then(waiting.refuse, () => undefined);
      if (this.#line.length > GUESSES_WAITING_MAX) this.#line[lastOf(this.#countsOf(this.#line))]?.refuse();
      this.#callNext();
    });
  }

  #tooMany(): AppError {
    return new AppError("too_many_attempts", { retry_after_s: Math.ceil(this.#everyMs / 1000) });
  }

  #callNext(): void {
    if (this.#checking) return;
    const ready = this.#closedToSlow ? this.#line.filter(({ slow }) => !slow) : this.#line;
    const next = ready[nextOf(this.#countsOf(ready))];
    if (next === undefined) return;
    this.#checking = true;
    next.enter();
  }

  #closeToSlow(): void {
    this.#closedToSlow = true;
    const open = (): void => {
      this.#closedToSlow = false;
      this.#callNext();
    };
    void this.#clock.sleep(this.#everyMs).then(open);
  }

  #countsOf(line: readonly Waiting[]): number[] {
    return line.map(({ name }) => this.#countOf(name));
  }

  #countOf(name: string): number {
    const wrong = countAt(this.#wrong.get(name) ?? NO_GUESSES, this.#clock.monotonicMs());
    return wrong + (this.#underWay.get(name) ?? 0);
  }

  #end(name: string, wrong: boolean): void {
    const left = (this.#underWay.get(name) ?? 1) - 1;
    if (left === 0) this.#underWay.delete(name);
    else this.#underWay.set(name, left);
    if (!wrong) return;
    const guesses = oneMore(this.#wrong.get(name) ?? NO_GUESSES, this.#clock.monotonicMs());
    this.#wrong.delete(name);
    this.#wrong.set(name, guesses);
    const [oldest] = this.#wrong.keys();
    if (this.#wrong.size > GUESSERS_MAX && oldest !== undefined) this.#wrong.delete(oldest);
  }
}
