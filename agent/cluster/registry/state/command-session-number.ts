import type { RegistryState } from "#shared/registry/state.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** Range of random session numbers reserved per agent start. */
const PER_START = 2 ** 20;

/** Session number that deduplicates this agent's commands: one per process run, higher than in all earlier runs. */
export class SessionNumber {
  readonly #starts: number;
  readonly #randomized: number;
  #chosen: number | null = null;

  /** `starts`: how many times this agent has started. `random`: in [0, 1). */
  constructor(starts: number, random: number) {
    this.#starts = starts;
    this.#randomized = Math.floor((starts + random) * PER_START);
  }

  /** The session number that deduplicates this agent's commands, or null before the first command. */
  get chosen(): number | null {
    return this.#chosen;
  }

  /**
   * Returns the session number for a command. A rolled-back disk repeats a start count, so the number is randomized and
   * exceeds the registry's last one. At rules level 1 it is the plain start count, so that a downgraded agent can
   * continue from it.
   */
  next({ level, sessions }: Pick<RegistryState, "level" | "sessions">, self: MemberId): number {
    const known = sessions.get(self)?.session ?? 0;
    this.#chosen ??= Math.max(level > 1 ? this.#randomized : this.#starts, known + 1);
    if (known > this.#chosen) this.#chosen = known + 1;
    return this.#chosen;
  }
}
