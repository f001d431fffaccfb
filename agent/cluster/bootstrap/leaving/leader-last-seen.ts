import type { Participation } from "./stop-and-back-up.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { LeaderEvidence } from "#shared/cluster/bootstrap/split-brain.ts";
import type { EpochMs } from "#shared/lib/time.ts";

interface Deps {
  readonly registry: Pick<Registry, "status">;
  readonly participation: Pick<Participation, "copy">;
  readonly clock: Clock;
}

/** Tracks when this host's cluster last had a leader, starting when a newer incarnation is detected. */
export class LeaderMonitor {
  readonly #deps: Deps;
  /** Monotonic time since which there has been no leader. */
  #leaderlessSinceMs: number | null = null;
  /** Timestamp of the newest local log entry; null until the log has been read. */
  #newestEntryAt: EpochMs | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  check(): LeaderEvidence {
    const { registry, clock } = this.#deps;
    const { leader, quorum, ageMs } = registry.status();
    const led = leader !== null && quorum;
    const nowMs = clock.monotonicMs();
    this.#leaderlessSinceMs = led ? null : (this.#leaderlessSinceMs ?? nowMs);
    const loggedMsAgo = this.#newestEntryAt === null ? null : Math.max(0, clock.now() - this.#newestEntryAt);
    const proofs = [led ? 0 : ageMs, loggedMsAgo].filter((ms) => ms !== null);
    return {
      led,
      ledMsAgo: proofs.length === 0 ? null : Math.min(...proofs),
      leaderlessMs: nowMs - (this.#leaderlessSinceMs ?? nowMs),
    };
  }

  /** Checks when a leader was last seen, reading the log once: after a restart it is the only evidence. */
  async checkWithLog(): Promise<LeaderEvidence> {
    this.#newestEntryAt ??= (await this.#deps.participation.copy())?.state.at ?? null;
    return this.check();
  }
}
