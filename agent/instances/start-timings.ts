import type { Clock } from "#agent/ports/clock.ts";
import { formatSeconds } from "#shared/lib/duration.ts";

/** An instance start that takes at least this long is reported in the job log. */
const SLOW_MS = 1000;

/** Measures the phases of an instance's start. */
export class StartTimings {
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #phases = new Map<string, number>();
  #sinceMs: number;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
    this.#sinceMs = clock.monotonicMs();
  }

  endPhase(phase: string): void {
    const nowMs = this.#clock.monotonicMs();
    this.#phases.set(phase, Math.round(nowMs - this.#sinceMs));
    this.#sinceMs = nowMs;
  }

  get phasesMs(): Readonly<Record<string, number>> {
    return Object.fromEntries(this.#phases);
  }

  /** A breakdown of an instance's start time for the job log, or null if the start was fast. */
  get slowStartMessage(): string | null {
    const total = this.#phases.values().reduce((sum, ms) => sum + ms, 0);
    if (total < SLOW_MS) return null;
    const parts = [...this.#phases].map(([phase, ms]) => `${phase} ${formatSeconds(ms)}`);
    return `instance startup took ${formatSeconds(total)}: ${parts.join(", ")}`;
  }
}
