import { backoffMs } from "#shared/lib/backoff.ts";
import type { Prng } from "#shared/lib/prng.ts";

const DELAY_MS_MIN = 50;
const DELAY_MS_MAX = 30_000;
const MEDIUM_MS = 10_000;
/** A refused connection counts as at least this many failures, which makes the next delay 3 to 6 s. */
const REFUSED_FAILURES_MIN = 7;
/** Time that one peer of a pair waits for the other to dial first; many times the duration of a handshake. */
const HEAD_START_MS = 500;

/**
 * Exponential backoff for dialing one member, jittered in the upper half so that many agents do not redial a lost peer
 * in lockstep. It never gives up.
 */
export class DialBackoff {
  readonly #prng: Prng;
  #failures = 0;

  constructor(deps: { readonly prng: Prng }) {
    this.#prng = deps.prng;
  }

  /**
   * Returns the redial delay in ms after another failure. `busyMs`, the time the peer was connected but unresponsive,
   * is the minimum before jitter.
   */
  next(busyMs = 0): number {
    const full = Math.max(
      Math.min(busyMs, DELAY_MS_MAX),
      backoffMs(this.#failures, DELAY_MS_MIN, DELAY_MS_MAX),
    );
    this.#failures += 1;
    return this.#jitter(full);
  }

  /** Skips the short delays after a refused TCP connection: no agent runs there, and one that starts dials by itself. */
  recordRefusedConnection(): void {
    this.#failures = Math.max(this.#failures, REFUSED_FAILURES_MIN);
  }

  /** Returns the redial delay in ms after a refusal that rarely resolves itself. */
  longest(): number {
    return this.#jitter(DELAY_MS_MAX);
  }

  /** Returns the redial delay in ms after a refusal that ends as soon as its cause is noticed. */
  medium(): number {
    return this.#jitter(MEDIUM_MS);
  }

  /** Returns how many ms to wait for the peer to dial first. */
  headStart(): number {
    return this.#jitter(HEAD_START_MS);
  }

  reset(): void {
    this.#failures = 0;
  }

  #jitter(full: number): number {
    return full / 2 + (this.#prng.next() * full) / 2;
  }
}
