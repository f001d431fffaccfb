import type { Held } from "#shared/databases/ha/desired-replication-role.ts";

/** How long an idle primary may be unresponsive before failover. */
const IDLE_TIMEOUT_MS = 1000;
/** How long a promotion may take before another node is chosen. */
export const PROMOTION_MS_MAX = 10_000;

interface Deps {
  readonly uptimeMs: () => number;
  readonly hasEnded: () => Promise<boolean>;
  /** Whether the primary's process has used CPU since the last call or is waiting for the disk. */
  readonly isActive: () => Promise<boolean>;
  readonly busyTimeoutMs: number;
}

/** Classifies an unresponsive primary as exited, busy or hung. */
export class UnresponsivenessTracker {
  readonly #deps: Deps;
  #sinceMs: number | null = null;
  isBusy = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  get durationS(): number {
    return this.#sinceMs === null ? 0 : Math.ceil((this.#deps.uptimeMs() - this.#sinceMs) / 1000);
  }

  reset(): void {
    this.#sinceMs = null;
    this.isBusy = false;
  }

  /**
   * A primary counts as hung only after two missed responses, because the agent itself may have stalled. One that runs
   * a long command or waits for its disk is healthy: a new primary would face the same load.
   *
   * @param fromMs When the request that timed out was sent.
   */
  async classify(
    { hasOthers, hasBegun }: Pick<Held, "hasOthers" | "hasBegun">,
    { fromMs, takesWrites }: { readonly fromMs: number; readonly takesWrites: boolean },
  ): Promise<"ended" | "busy" | "hangs" | "unclear"> {
    const { uptimeMs, hasEnded, isActive, busyTimeoutMs } = this.#deps;
    const isFirst = this.#sinceMs === null;
    this.#sinceMs ??= fromMs;
    const unresponsiveMs = uptimeMs() - this.#sinceMs;
    if (takesWrites && hasOthers && (await hasEnded())) return "ended";
    this.isBusy = takesWrites && unresponsiveMs < busyTimeoutMs && (await isActive());
    if (this.isBusy) return "busy";
    if (isFirst || unresponsiveMs < IDLE_TIMEOUT_MS || !hasOthers) return "unclear";
    if (!takesWrites && (!hasBegun || unresponsiveMs < PROMOTION_MS_MAX)) return "unclear";
    return "hangs";
  }
}
