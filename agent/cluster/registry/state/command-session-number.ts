import type { RegistryState } from "#shared/registry/state.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** Range of random session numbers reserved per agent start. */
const PER_START = 2 ** 20;

/** Session number that deduplicates this agent's commands: one per process run, higher than in all earlier runs. */
export class SessionNumber {
  readonly #randomized: number;
  #chosen: number | null = null;

  /** `starts`: how many times this agent has started. `random`: in [0, 1). */
  constructor(starts: number, random: number) {
    this.#randomized = Math.floor((starts + random) * PER_START);
  }

  /** The session number that deduplicates this agent's commands, or null before the first command. */
  get chosen(): number | null {
    return this.#chosen;
  }

  /**
   * Returns the session number for a command. A rolled-back disk repeats a start count, so the number is randomized and
   * exceeds the registry's last one.
   */
  next({ sessions }: Pick<RegistryState, "sessions">, self: MemberId): number {
    const known = sessions.get(self)?.session ?? 0;
    this.#chosen ??= Math.max(this.#randomized, known + 1);
    if (known > this.#chosen) this.#chosen = known + 1;
    return this.#chosen;
  }
}
