/** Heartbeats sent closer together than this share the earlier timestamp. */
const APART_MS = 50;
const MOMENTS_MAX = 100;

/** One round of a leader's heartbeats. */
interface Round {
  readonly term: number;
  readonly round: number;
}

/**
 * Records when this leader sent its heartbeats. An acknowledgement proves that the follower had no other leader at send
 * time, however long the response was buffered.
 */
export class Rounds {
  #moments: (Round & { readonly atMs: number })[] = [];

  sent({ term, round }: Round, atMs: number): void {
    const last = this.#moments.at(-1);
    if (last?.term !== term) this.#moments = [];
    else if (last.round >= round || atMs - last.atMs < APART_MS) return;
    this.#moments.push({ term, round, atMs });
    if (this.#moments.length > MOMENTS_MAX) this.#moments.shift();
  }

  /** Returns a lower bound on the heartbeat round's send time, or null if it is too old or was never sent. */
  sentMs({ term, round }: Round): number | null {
    return this.#moments.findLast((moment) => moment.term === term && moment.round <= round)?.atMs ?? null;
  }
}
