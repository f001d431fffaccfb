/** Tracks in-progress database reads. LevelDB retains all data visible to such a read, even if it is deleted. */
export class ActiveReads {
  readonly #open = new Set<Promise<void>>();

  /** Registers a LevelDB read as in progress. Call the returned function when it ends. */
  begin(): () => void {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#open.add(promise);
    return () => {
      this.#open.delete(promise);
      resolve();
    };
  }

  /** Waits for the LevelDB reads now in progress, which are short. Ignores reads that start later. */
  async ended(): Promise<void> {
    await Promise.all(this.#open);
  }
}
