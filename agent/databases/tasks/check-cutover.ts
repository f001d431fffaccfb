import type { EngineReports } from "#agent/ports/database-engines.ts";
import { findUnrelatedReplicas } from "#agent/databases/ha/unrelated-replicas.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { hostnameOfNode, type Database } from "#shared/registry/queries/databases.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Rejects with `change_refused` if a cut-over would elect no primary, as when only some replicas were resynced. */
export async function requireCommonHistory(
  state: Readonly<RegistryState>,
  { record: set }: Database,
  engines: Pick<EngineReports, "of">,
): Promise<void> {
  const unrelated = await findUnrelatedReplicas(state, set, engines);
  if (unrelated === null) return;
  const hostOf = (node: string): string => hostnameOfNode(state, node);
  throw new AppError("change_refused", {
    what: "cut over",
    reason: `the replicas on ${unrelated.map(hostOf).join(" and ")} have unrelated data; resync those that are not in sync, or scale to 1 to keep only the data on ${hostOf(set.master)}`,
  });
}
