/** A group of readers that share one heartbeat round. */
interface ReadBatch {
  readonly round: number;
  readonly index: number;
  readonly contexts: readonly string[];
}

/**
 * The leader's pending reads (ReadIndex, dissertation §6.4). Each records the commit index and is released when a
 * quorum acknowledges a later heartbeat round.
 */
export class ReadQueue {
  #waiting: string[] = [];
  #batches: ReadBatch[] = [];
  #round = 0;
  #size = 0;

  get round(): number {
    return this.#round;
  }

  get size(): number {
    return this.#size;
  }

  /** Whether any read has yet to be assigned to a heartbeat round. */
  get hasWaiting(): boolean {
    return this.#waiting.length > 0;
  }

  add(context: string): void {
    this.#waiting.push(context);
    this.#size += 1;
  }

  /** Starts a new heartbeat round. Rounds are numbered so that responses can be matched to them. */
  begin(): void {
    this.#round += 1;
  }

  /** Assigns all waiting reads to the latest heartbeat round, at this commit index. */
  open(index: number): void {
    this.#batches.push({ round: this.#round, index, contexts: this.#waiting });
    this.#waiting = [];
  }

  /** Removes and returns the reads confirmed by a quorum's acknowledgement of this heartbeat round. */
  settle(round: number): ReadBatch[] {
    const open = this.#batches.findIndex((batch) => batch.round > round);
    const settled = this.#batches.splice(0, open === -1 ? this.#batches.length : open);
    for (const batch of settled) this.#size -= batch.contexts.length;
    return settled;
  }

  /** Removes and returns all pending reads after leadership is lost. */
  abandon(): string[] {
    const contexts = [...this.#batches.flatMap((batch) => batch.contexts), ...this.#waiting];
    this.#batches = [];
    this.#waiting = [];
    this.#size = 0;
    return contexts;
  }
}
