/**
 * Tracks the local registry's staleness: the time since it was last known to include everything the leader had
 * committed.
 *
 * Commit indexes come from leader messages and pull responses. A heartbeat's index is capped at this agent's
 * acknowledged log, so a follower that lost an append appears fresh until it is resent one heartbeat later.
 */
export class Freshness {
  #freshAt: number | null = null;
  /** The oldest commit index that is not applied here yet, and when the leader had it. */
  #ahead: { readonly commit: number; readonly atMs: number } | null = null;

  /** At `atMs` (monotonic) the leader had committed up to `commit`; this agent has applied up to `applied`. */
  recordLeaderCommit(commit: number, atMs: number, applied: number): void {
    this.appliedTo(applied);
    if (commit > applied) this.#ahead ??= { commit, atMs };
    else if (this.#ahead === null) this.#setFresh(atMs);
  }

  appliedTo(index: number): void {
    if (this.#ahead === null || this.#ahead.commit > index) return;
    this.#setFresh(this.#ahead.atMs);
    this.#ahead = null;
  }

  /** Returns the registry's staleness, or null if it has never been up to date. */
  ageMs(nowMs: number): number | null {
    return this.#freshAt === null ? null : Math.max(0, nowMs - this.#freshAt);
  }

  #setFresh(atMs: number): void {
    this.#freshAt = Math.max(this.#freshAt ?? atMs, atMs);
  }
}
