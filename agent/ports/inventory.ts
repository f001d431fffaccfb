import type { HostFacts } from "#shared/model/host-facts.ts";

/** Absolute paths of the host's storage directories. */
export interface StoragePaths {
  readonly persistent: string;
  readonly ephemeral: string;
  readonly bigstore: string | null;
}

/** This host's facts. Never blocks the agent: if a probe hangs, its last good result is marked stale. */
export interface Inventory {
  /** The newest facts; available once `start` of the implementation has resolved. */
  current(): HostFacts;
  /** Collects all facts again, including the static ones, and returns them. */
  refresh(): Promise<HostFacts>;
  /** Fires when a collection finds a change worth publishing, and hourly regardless. */
  onChange(listener: (facts: HostFacts) => void): Disposable;
  /** Lets bootstrap override the default storage directories. */
  setPaths(paths: StoragePaths): void;
  paths(): StoragePaths;
}
