import type { HostFacts } from "#shared/model/host-facts.ts";

/** Absolute paths of the host's storage directories. */
export interface StoragePaths {
  readonly persistent: string;
  readonly ephemeral: string;
  readonly bigstore: string | null;
}

/** This host's facts. Never blocks the agent: if a probe hangs, its last good result is marked stale. */
export interface Inventory {
  /** This host's newest facts, such as its hardware. Available once the inventory has started. */
  current(): HostFacts;
  /** Collects all host facts again, including the static ones, and returns them. */
  refresh(): Promise<HostFacts>;
  /** Fires when the host's facts change enough to be worth publishing, and hourly regardless. */
  onChange(listener: (facts: HostFacts) => void): Disposable;
  /** Lets bootstrap override the default storage directories. */
  setPaths(paths: StoragePaths): void;
  paths(): StoragePaths;
}
