import type { Clock } from "#agent/ports/clock.ts";
import { raceTimeout } from "./timeouts.ts";

/** Runs a function repeatedly, after the delay that it returns or when woken. Iterations never overlap. */
export class Loop implements AsyncDisposable {
  readonly #clock: Clock;
  readonly #iteration: (signal: AbortSignal) => Promise<number>;
  readonly #stop = new AbortController();
  #woken = Promise.withResolvers<void>();
  #running: Promise<void> | null = null;

  /** @param iteration Resolves with the delay until the next iteration, in milliseconds. Must not reject. */
  constructor(deps: { readonly clock: Clock }, iteration: (signal: AbortSignal) => Promise<number>) {
    this.#clock = deps.clock;
    this.#iteration = iteration;
  }

  start(): void {
    this.#running ??= this.#run(this.#stop.signal);
  }

  /** Starts the next iteration now, or as soon as the current one finishes. */
  wake(): void {
    this.#woken.resolve();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort();
    this.wake();
    await this.#running;
  }

  async #run(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      this.#woken = Promise.withResolvers();
      const waitMs = await this.#iteration(signal);
      await raceTimeout(this.#clock, waitMs, this.#woken.promise);
    }
  }
}
