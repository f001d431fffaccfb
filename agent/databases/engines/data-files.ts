import type { WorkloadPath } from "#agent/lib/files/workload-path.ts";

/** The files from which a database loads its data at startup. */
export interface DataFiles {
  readonly directory: WorkloadPath;
  /** Names of the data files and subdirectories that currently exist. */
  readonly names: readonly string[];
  /** The size of those files, if the agent cannot read them while the database runs. */
  readonly bytes?: number;
  /** Peak disk usage during a full sync from the primary, as a multiple of the data size. */
  readonly spaceFactor: number;
  /** Why the database cannot start if its data files are removed or replaced. Absent if it can. */
  readonly whyNotReplaceable?: string;
  /** For engines that load a single dump file: its name, and why it would be ignored (null if it is read). */
  readonly dump?: { readonly name: string; readonly obstacle: string | null };
}

/**
 * Flushes the data files that a killed process left in the page cache. The next process treats what it loads as durable
 * and may never write again, so a power loss within 30 s would lose that data.
 */
export async function syncData({ directory, names }: DataFiles): Promise<void> {
  for (const name of names) await directory.below(name).syncFiles();
}
