import type { WorkloadPath } from "#agent/files/workload-path.ts";

/** What a database loads when it starts, and would have nothing without. */
export interface DataFiles {
  readonly folder: WorkloadPath;
  /** Of files and folders in it; those that are there. */
  readonly names: readonly string[];
  /** How much room its data may take at most while it is copied from the master, as a multiple of what it takes then. */
  readonly spread: number;
  /** Why its process cannot begin without them, or with others; absent: it can. */
  readonly bound?: string;
  /** Of an engine that reads a dump of all its data under one name: that name, and why it would not read it; null: it does. */
  readonly dump?: { readonly name: string; readonly obstacle: string | null };
}

/**
 * Puts on the disk what a process has left to the system that was ended by force. The next one takes all that it loads for safe, and may write nothing
 * more: a power cut within half a minute would take it away.
 */
export async function syncData({ folder, names }: DataFiles): Promise<void> {
  for (const name of names) await folder.below(name).syncFiles();
}
