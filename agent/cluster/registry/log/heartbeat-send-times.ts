/** Heartbeats sent closer together than this share the earlier timestamp. */
const RESOLUTION_MS = 50;
const SAMPLES_MAX = 100;

interface Round {
  readonly term: number;
  readonly round: number;
}

/**
 * Records when this leader sent its heartbeats. An acknowledgement proves that the follower had no other leader at send
 * time, however long the response was buffered.
 */
export class HeartbeatSendTimes {
  #samples: (Round & { readonly atMs: number })[] = [];

  record({ term, round }: Round, atMs: number): void {
    const last = this.#samples.at(-1);
    if (last?.term !== term) this.#samples = [];
    else if (last.round >= round || atMs - last.atMs < RESOLUTION_MS) return;
    this.#samples.push({ term, round, atMs });
    if (this.#samples.length > SAMPLES_MAX) this.#samples.shift();
  }

  /** Returns a lower bound on the heartbeat round's send time, or null if it is too old or was never sent. */
  sentMs({ term, round }: Round): number | null {
    return this.#samples.findLast((sample) => sample.term === term && sample.round <= round)?.atMs ?? null;
  }
}
