import type { Clock } from "#agent/ports/clock.ts";

interface DebounceTiming {
  /** Delay from the first change to the debounced action. If omitted, only the minimum interval applies. */
  readonly afterMs?: number;
  /** Minimum interval between runs of the debounced action. */
  readonly everyMs?: number;
}

/** Coalesces a burst of changes into a single run of an action. */
export class Debouncer implements Disposable {
  readonly #clock: Pick<Clock, "monotonicMs" | "sleep">;
  readonly #action: () => void;
  readonly #timing: DebounceTiming;
  #lastRunMs = -Infinity;
  #pending: { readonly atMs: number; readonly controller: AbortController } | null = null;
  #isDisposed = false;

  constructor(
    { clock }: { readonly clock: Pick<Clock, "monotonicMs" | "sleep"> },
    action: () => void,
    timing: DebounceTiming = {},
  ) {
    this.#clock = clock;
    this.#action = action;
    this.#timing = timing;
  }

  /** Schedules the debounced action. If a run is already pending, the earlier time wins. */
  schedule(afterMs = this.#timing.afterMs): void {
    if (this.#isDisposed) return;
    const nowMs = this.#clock.monotonicMs();
    const cooldownMs = this.#lastRunMs + (this.#timing.everyMs ?? 0) - nowMs;
    if (afterMs === undefined && cooldownMs <= 0) {
      this.runNow();
      return;
    }
    const waitMs = Math.max(afterMs ?? 0, cooldownMs);
    if (this.#pending !== null && this.#pending.atMs <= nowMs + waitMs) return;
    this.cancel();
    const pending = { atMs: nowMs + waitMs, controller: new AbortController() };
    this.#pending = pending;
    this.#clock.sleep(waitMs, pending.controller.signal).then(
      () => {
        if (this.#pending === pending) this.runNow();
        return null;
      },
      () => null, // The pending run of the debounced action was canceled.
    );
  }

  runNow(): void {
    this.cancel();
    this.#lastRunMs = this.#clock.monotonicMs();
    this.#action();
  }

  cancel(): void {
    this.#pending?.controller.abort();
    this.#pending = null;
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true;
    this.cancel();
  }
}
