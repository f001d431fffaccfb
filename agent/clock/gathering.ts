import type { Clock } from "#agent/ports/clock.ts";

interface Pace {
  /** Delay from the first change to the action. If omitted, the action runs as soon as `everyMs` allows. */
  readonly afterMs?: number;
  /** Minimum interval between runs of the action. */
  readonly everyMs?: number;
}

/** Coalesces a burst of changes into a single run of an action. */
export class Gathering implements Disposable {
  readonly #clock: Pick<Clock, "monotonicMs" | "sleep">;
  readonly #act: () => void;
  readonly #pace: Pace;
  #actedMs = -Infinity;
  #waiting: { readonly atMs: number; readonly over: AbortController } | null = null;
  #ended = false;

  constructor(
    { clock }: { readonly clock: Pick<Clock, "monotonicMs" | "sleep"> },
    act: () => void,
    pace: Pace = {},
  ) {
    this.#clock = clock;
    this.#act = act;
    this.#pace = pace;
  }

  /**
   * Schedules the debounced action.
   *
   * @param afterMs Overrides the default delay. The earliest scheduled time wins.
   */
  add(afterMs = this.#pace.afterMs): void {
    if (this.#ended) return;
    const nowMs = this.#clock.monotonicMs();
    const restMs = this.#actedMs + (this.#pace.everyMs ?? 0) - nowMs;
    if (afterMs === undefined && restMs <= 0) {
      this.now();
      return;
    }
    const waitMs = Math.max(afterMs ?? 0, restMs);
    if (this.#waiting !== null && this.#waiting.atMs <= nowMs + waitMs) return;
    this.drop();
    const waiting = { atMs: nowMs + waitMs, over: new AbortController() };
    this.#waiting = waiting;
    this.#clock.sleep(waitMs, waiting.over.signal).then(
      () => {
        if (this.#waiting === waiting) this.now();
        return null;
      },
      () => null, // The pending run was canceled.
    );
  }

  /** Runs the action immediately, replacing any pending run. */
  now(): void {
    this.drop();
    this.#actedMs = this.#clock.monotonicMs();
    this.#act();
  }

  /** Cancels the pending run, if any. */
  drop(): void {
    this.#waiting?.over.abort();
    this.#waiting = null;
  }

  [Symbol.dispose](): void {
    this.#ended = true;
    this.drop();
  }
}
