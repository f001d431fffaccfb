const SCORE_MAX = 8;

/**
 * Local health score, from 0 (healthy) to 8 (very slow). It scales this agent's timeouts so that a slow agent does not
 * suspect healthy peers. Source: Lifeguard, section IV-A (local health multiplier, S = 8).
 */
export class LocalHealth {
  #score = 0;

  get score(): number {
    return this.#score;
  }

  /** Factor by which this agent's health score stretches its SWIM timeouts and probe period. */
  get multiplier(): number {
    return this.#score + 1;
  }

  degrade(by = 1): void {
    this.#score = Math.min(SCORE_MAX, this.#score + by);
  }

  improve(): void {
    this.#score = Math.max(0, this.#score - 1);
  }
}
