import { StoreDamaged, type ClusterIdentity, type Stores } from "#agent/ports/cluster-stores.ts";

/**
 * Mutual exclusion for the two operations that replace a running agent's stores: recovery, and reopening after a failed
 * write. A concurrent attempt fails immediately instead of queuing.
 */
export class StoreSwapLock {
  readonly #stores: Pick<Stores, "identity">;
  #inProgress = false;
  #needsRestart = false;

  constructor(deps: { readonly stores: Pick<Stores, "identity"> }) {
    this.#stores = deps.stores;
  }

  /** Whether a recovery reported as failed was persisted anyway. Only a restart can load it. */
  get needsRestart(): boolean {
    return this.#needsRestart;
  }

  /** Runs an operation that replaces the stores. Rejects with the error from `busy` if another is running. */
  async exclusively<T>(swap: () => Promise<T>, busy: () => Error): Promise<T> {
    if (this.#inProgress) throw busy();
    this.#inProgress = true;
    try {
      return await swap();
    } finally {
      this.#inProgress = false;
    }
  }

  /**
   * Checks that reopened stores still hold this cluster: a recovery whose write failed may have reached the disk all the same. Throws
   * StoreDamaged.
   */
  async check(cluster: ClusterIdentity | null): Promise<void> {
    const stored = await this.#stores.identity.cluster();
    if (stored?.incarnation === cluster?.incarnation && stored?.lineage === cluster?.lineage) return;
    this.#needsRestart = true;
    throw new StoreDamaged("a cluster recovery failed after it was written to disk", "restart this agent");
  }
}
