/** How long tables must differ before a sync. Gossip in flight takes about a second to reach all members. */
const LASTING_MS = 2000;
/** Minimum interval between syncs caused by persistent differences; bounds their cost under churn. */
const PERIOD_MS = 5000;
/** Minimum interval between syncs with returning members; one sync brings the updates for all of them. */
const RETURN_PERIOD_MS = 1000;

/**
 * Decides when to sync a gossiped table with a peer. Every probe compares table hashes, and nothing more is sent while
 * they match.
 */
export class AntiEntropyTrigger {
  #sinceMs: number | null = null;
  #exchangedMs = Number.NEGATIVE_INFINITY;

  /** Records whether a peer's table hash matched. Returns true if a full comparison should start. */
  onComparison(same: boolean, nowMs: number): boolean {
    if (same) {
      this.#sinceMs = null;
      return false;
    }
    this.#sinceMs ??= nowMs;
    if (nowMs - this.#sinceMs < LASTING_MS) return false;
    return this.#begin(nowMs, PERIOD_MS);
  }

  /** Returns whether to start a full comparison with a peer that has reconnected and probably has updates. */
  onPeerReturned(nowMs: number): boolean {
    return this.#begin(nowMs, RETURN_PERIOD_MS);
  }

  #begin(nowMs: number, periodMs: number): boolean {
    if (nowMs - this.#exchangedMs < periodMs) return false;
    this.#exchangedMs = nowMs;
    return true;
  }
}
