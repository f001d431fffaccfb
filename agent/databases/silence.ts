import type { Mastership } from "#shared/databases/assignment.ts";

/** How long an idle primary may be unresponsive before failover. */
const SILENT_MS = 1000;
/** How long a promotion may take before another node is chosen. */
export const PROMOTION_MS_MAX = 10_000;

interface Deps {
  readonly uptimeMs: () => number;
  /** Whether the primary's process has definitely exited. */
  readonly hasEnded: () => Promise<boolean>;
  /** Whether the process has used CPU since the last call or is waiting for the disk. */
  readonly works: () => Promise<boolean>;
  /** How long a busy primary may stay unresponsive. */
  readonly patienceMs: number;
}

/** Classifies an unresponsive primary as exited, busy or hung. */
export class Silence {
  readonly #deps: Deps;
  #sinceMs: number | null = null;
  /** Whether the primary is busy, so that failover is deferred. */
  isBusy = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  get lastsS(): number {
    return this.#sinceMs === null ? 0 : Math.ceil((this.#deps.uptimeMs() - this.#sinceMs) / 1000);
  }

  over(): void {
    this.#sinceMs = null;
    this.isBusy = false;
  }

  /**
   * A primary counts as hung only after two missed responses, because the agent itself may have stalled. One that runs
   * a long command or waits for its disk is healthy: a new primary would face the same load.
   *
   * @param fromMs When the request that timed out was sent.
   */
  async judge(
    { hasOthers, hasBegun }: Pick<Extract<Mastership, { type: "holds" }>, "hasOthers" | "hasBegun">,
    { fromMs, takesWrites }: { readonly fromMs: number; readonly takesWrites: boolean },
  ): Promise<"ended" | "busy" | "hangs" | "unclear"> {
    const { uptimeMs, hasEnded, works, patienceMs } = this.#deps;
    const isFirst = this.#sinceMs === null;
    this.#sinceMs ??= fromMs;
    const silentMs = uptimeMs() - this.#sinceMs;
    if (takesWrites && hasOthers && (await hasEnded())) return "ended";
    this.isBusy = takesWrites && silentMs < patienceMs && (await works());
    if (this.isBusy) return "busy";
    if (isFirst || silentMs < SILENT_MS || !hasOthers) return "unclear";
    if (!takesWrites && (!hasBegun || silentMs < PROMOTION_MS_MAX)) return "unclear";
    return "hangs";
  }
}
