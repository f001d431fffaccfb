import type { Clock } from "#agent/ports/clock.ts";
import type { Verdict } from "#shared/services/health-state-machine.ts";
import { fail } from "./check-interface.ts";

/** Holds a service's self-reported status until it expires. */
export class Heartbeat {
  readonly #clock: Clock;
  readonly #timeoutMs: number;
  /** Time of the last heartbeat. Agent startup counts as one, so that a restart fails no service. */
  #receivedMs: number;
  #lastVerdict: Verdict;

  constructor(clock: Clock, { silentMs, before }: { readonly silentMs: number; readonly before: Verdict }) {
    this.#clock = clock;
    this.#timeoutMs = silentMs;
    this.#receivedMs = clock.monotonicMs();
    this.#lastVerdict = before;
  }

  record(verdict: Verdict): void {
    this.#receivedMs = this.#clock.monotonicMs();
    this.#lastVerdict = verdict;
  }

  check(): Promise<Verdict> {
    const isExpired = this.#clock.monotonicMs() - this.#receivedMs >= this.#timeoutMs;
    const verdict = isExpired
      ? fail(`no heartbeat received for ${this.#timeoutMs / 1000} s`)
      : this.#lastVerdict;
    return Promise.resolve(verdict);
  }
}
