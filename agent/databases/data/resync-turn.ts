import type { Clock } from "#agent/ports/clock.ts";
import { REPORT_MS, RETRY_MS } from "#shared/databases/ha/timing.ts";
import { turnAfter, turnOf, type Turn } from "#shared/databases/resync-turns.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";

interface Deps {
  readonly clock: Clock;
  readonly statusOf: (uuid: string) => Promise<EngineStatus | null>;
}

/** One replica's turn to resync. See shared/databases/resync-turns.ts. */
export class ResyncTurn {
  readonly #deps: Deps;
  #isClaimed = false;
  #turn: Turn | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Returns whether the replica may begin. `others` are the set's further replicas, without the primary. */
  async take(uuid: string, others: readonly string[], signal: AbortSignal): Promise<boolean> {
    const { clock, statusOf } = this.#deps;
    const deadlineMs = clock.monotonicMs() + REPORT_MS;
    [this.#isClaimed, this.#turn] = [true, null];
    try {
      for (; ; await clock.sleep(RETRY_MS, signal)) {
        const turn = turnOf(uuid, await Promise.all(others.map(statusOf)));
        if (turn === "own") this.begin();
        if (turn !== "contested" || clock.monotonicMs() >= deadlineMs) return turn === "own";
      }
    } finally {
      this.#isClaimed = false;
    }
  }

  /** Takes the turn without asking. */
  begin(): void {
    this.#turn = { activeMs: this.#deps.clock.monotonicMs(), bytes: {} };
  }

  /** @param isSettingAside Whether the report is still about the old data. */
  statusWith(report: EngineReport | null, isSettingAside: boolean): Pick<EngineStatus, "resync"> {
    if (this.#turn !== null && isSettingAside) this.begin();
    else this.#turn &&= turnAfter(this.#turn, report, this.#deps.clock.monotonicMs());
    if (this.#turn !== null) return { resync: "running" };
    return this.#isClaimed ? { resync: "claimed" } : {};
  }
}
