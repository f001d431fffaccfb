import type { Clock } from "#agent/ports/clock.ts";
import type { LogStore } from "#agent/ports/cluster-stores.ts";
import type { HardState, Ready } from "#shared/cluster/consensus/raft-interface.ts";

interface Deps {
  readonly store: LogStore;
  readonly clock: Clock;
}

/** Persists the Raft core's entries and hard state, and tracks disk wait time. */
export class LogWriter {
  readonly #deps: Deps;
  #hardState: HardState;
  /** An unsaved commit index. It only speeds up a restart, so it is saved with the next write. */
  #unsaved: HardState | null = null;
  #waitsSinceMs: number | null = null;
  #savedAtMs = -Infinity;

  constructor(deps: Deps, options: { readonly hardState: HardState }) {
    this.#deps = deps;
    this.#hardState = options.hardState;
  }

  /** When the last synced write of the Raft log ended, in monotonic milliseconds. */
  get savedAtMs(): number {
    return this.#savedAtMs;
  }

  /** How long the consensus loop has been blocked on the disk; 0 if it is not. */
  get waitsMs(): number {
    return this.#waitsSinceMs === null ? 0 : this.#deps.clock.monotonicMs() - this.#waitsSinceMs;
  }

  async waitFor(disk: Promise<void>): Promise<void> {
    this.#waitsSinceMs = this.#deps.clock.monotonicMs();
    try {
      await disk;
    } finally {
      this.#waitsSinceMs = null;
    }
  }

  /** Persists the Raft core's new entries and hard state. `commitToo` also syncs the commit index. */
  async save(
    { truncateFrom, entries, hardState, mustSync }: Ready,
    { commitToo }: { readonly commitToo: boolean },
  ): Promise<void> {
    if (hardState !== null) this.#hardState = hardState;
    const sync = mustSync || commitToo;
    if (!sync && truncateFrom === null && entries.length === 0) {
      this.#unsaved = hardState ?? this.#unsaved;
      return;
    }
    const toSave = commitToo ? this.#hardState : (hardState ?? this.#unsaved);
    await this.waitFor(this.#deps.store.append({ truncateFrom, entries, hardState: toSave, sync }));
    if (sync) this.#savedAtMs = this.#deps.clock.monotonicMs();
    this.#unsaved = null;
  }

  /** Saves the commit index while there is nothing else to do. */
  async saveCommit(): Promise<void> {
    if (this.#unsaved === null) return;
    const hardState = this.#unsaved;
    this.#unsaved = null;
    await this.#deps.store.append({ truncateFrom: null, entries: [], hardState, sync: false });
  }

  /** Waits for a snapshot to be installed, then resets the log to start after it. */
  async install({ hardState }: Ready, installed: Promise<void>): Promise<void> {
    if (hardState !== null) this.#hardState = hardState;
    await this.waitFor(this.#reset(installed));
  }

  async #reset(installed: Promise<void>): Promise<void> {
    await installed;
    await this.#deps.store.reset(this.#hardState);
    this.#unsaved = null;
  }
}
