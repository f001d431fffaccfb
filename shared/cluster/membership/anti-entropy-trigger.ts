/** How long two agents' gossiped tables must differ before a sync. Gossip reaches all in about a second. */
const LASTING_MS = 2000;
/** Minimum interval between syncs of gossiped tables that keep differing; bounds their cost under churn. */
const PERIOD_MS = 5000;
/** Minimum interval between gossip table syncs with returning members; one sync brings the updates for all. */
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

  /** Returns whether to fully compare gossiped tables with a peer that reconnected and probably has updates. */
  onPeerReturned(nowMs: number): boolean {
    return this.#begin(nowMs, RETURN_PERIOD_MS);
  }

  #begin(nowMs: number, periodMs: number): boolean {
    if (nowMs - this.#exchangedMs < periodMs) return false;
    this.#exchangedMs = nowMs;
    return true;
  }
}
