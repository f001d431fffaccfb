import type { Generation } from "#shared/model/engine-status.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";

// After a restore, hosts that were down still hold pre-restore data, which may be ahead of the set. Each database
// therefore records which restore its data derives from, and older generations are ignored.

export function predatesRestore(
  primary: Primary | null | undefined,
  generation: Generation | undefined,
): boolean {
  if (primary?.restore === undefined) return false;
  return generation?.replicaset !== primary.replicaset || generation.index < primary.restore.index;
}

export function currentGenerationReport<R extends { readonly generation?: Generation }>(
  primary: Primary | null | undefined,
  report: R | null,
): R | null {
  return report === null || predatesRestore(primary, report.generation) ? null : report;
}
