import type { Clock } from "#agent/ports/clock.ts";
import { inSeconds } from "#shared/lib/duration.ts";

/** A start that takes at least this long is reported in the job log. */
const SLOW_MS = 1000;

/** Measures the phases of an instance's start. */
export class StartTimes {
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #parts = new Map<string, number>();
  #sinceMs: number;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
    this.#sinceMs = clock.monotonicMs();
  }

  /** Records the duration of a phase and starts timing the next. */
  done(part: string): void {
    const nowMs = this.#clock.monotonicMs();
    this.#parts.set(part, Math.round(nowMs - this.#sinceMs));
    this.#sinceMs = nowMs;
  }

  get parts(): Readonly<Record<string, number>> {
    return Object.fromEntries(this.#parts);
  }

  /** A breakdown of the start time for the job log, or null if the start was fast. */
  get sentence(): string | null {
    const total = this.#parts.values().reduce((sum, ms) => sum + ms, 0);
    if (total < SLOW_MS) return null;
    const parts = [...this.#parts].map(([part, ms]) => `${part} ${inSeconds(ms)}`);
    return `its start took ${inSeconds(total)}: ${parts.join(", ")}`;
  }
}
