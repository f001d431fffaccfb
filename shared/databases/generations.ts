import type { Generation } from "#shared/model/engines.ts";
import type { Master } from "#shared/registry/records/master.ts";

// After a restore, hosts that were down still hold pre-restore data, which may be ahead of the set. Each database
// therefore records which restore its data derives from, and older generations are ignored.

/** Returns whether data predates the replica set's latest restore. */
export function isFormer(master: Master | null | undefined, generation: Generation | undefined): boolean {
  if (master?.restore === undefined) return false;
  return generation?.replicaset !== master.replicaset || generation.index < master.restore.index;
}

/** Returns the report, or null if the database's data predates the latest restore. */
export function countingReport<R extends { readonly generation?: Generation }>(
  master: Master | null | undefined,
  report: R | null,
): R | null {
  return report === null || isFormer(master, report.generation) ? null : report;
}
