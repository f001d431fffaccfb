import type { Clock } from "#agent/ports/clock.ts";
import { CLIENT_WORK_SLICE_MS } from "#shared/lib/limits.ts";

/** One bounded piece of synchronous work. Returns true to be run again. */
type Step = () => boolean | void;

/**
 * Shares a thread among the clients of a port. Work runs at once until a time slice is used up. The rest waits for the next turn of
 * the event loop, where addresses take turns, so that lease renewals and other clients are not starved.
 *
 * A connection queues one step at a time, so the port's connection limit bounds the queue.
 */
export class WorkQueue {
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #sliceMs: number;
  /** Queued pieces of work by client address, in round-robin order. */
  readonly #queues = new Map<string, Step[]>();
  #spentMs = 0;
  #isScheduled = false;

  constructor(deps: { readonly clock: Pick<Clock, "monotonicMs"> }, { sliceMs = CLIENT_WORK_SLICE_MS } = {}) {
    this.#clock = deps.clock;
    this.#sliceMs = sliceMs;
  }

  run(source: string, step: Step): void {
    while (this.#spentMs < this.#sliceMs) if (!this.#runTimed(step)) return;
    if (this.#queues.get(source)?.push(step) === undefined) this.#queues.set(source, [step]);
    this.#schedule();
  }

  #runTimed(step: Step): boolean {
    const startMs = this.#clock.monotonicMs();
    const hasMore = step() === true;
    this.#spentMs += this.#clock.monotonicMs() - startMs;
    return hasMore;
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    setImmediate(() => this.#runNextSlice());
  }

  #runNextSlice(): void {
    this.#isScheduled = false;
    this.#spentMs = 0;
    // A Map iterator also visits entries re-inserted during the loop, so an address can get several turns.
    for (const [source, steps] of this.#queues) {
      if (this.#spentMs >= this.#sliceMs) return this.#schedule();
      const step = steps.shift();
      if (step !== undefined && this.#runTimed(step)) steps.push(step);
      this.#queues.delete(source);
      if (steps.length > 0) this.#queues.set(source, steps);
    }
  }
}
