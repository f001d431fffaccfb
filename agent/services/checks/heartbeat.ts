import type { Clock } from "#agent/ports/clock.ts";
import type { Verdict } from "#shared/services/health.ts";
import { fail } from "./check.ts";

/** Holds a service's self-reported status until it expires. */
export class Heartbeat {
  readonly #clock: Clock;
  readonly #silentMs: number;
  /** Time of the last heartbeat. Agent startup counts as one, so that a restart fails no service. */
  #heardMs: number;
  #said: Verdict;

  constructor(clock: Clock, { silentMs, before }: { readonly silentMs: number; readonly before: Verdict }) {
    this.#clock = clock;
    this.#silentMs = silentMs;
    this.#heardMs = clock.monotonicMs();
    this.#said = before;
  }

  said(verdict: Verdict): void {
    this.#heardMs = this.#clock.monotonicMs();
    this.#said = verdict;
  }

  look(): Promise<Verdict> {
    const isSilent = this.#clock.monotonicMs() - this.#heardMs >= this.#silentMs;
    const verdict = isSilent ? fail(`has not reported itself for ${this.#silentMs / 1000} s`) : this.#said;
    return Promise.resolve(verdict);
  }
}
