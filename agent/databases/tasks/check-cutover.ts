import type { EngineReports } from "#agent/ports/database-engines.ts";
import { firstPrimary } from "#shared/databases/ha/initial-primary.ts";
import { nodeLocationsOf } from "#shared/databases/ha/replica-set-members.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Rejects with `change_refused` if a cut-over would elect no primary, as when only some replicas were resynced. */
export async function requireCommonHistory(
  state: Readonly<RegistryState>,
  set: ReplicaSet,
  engines: Pick<EngineReports, "of">,
): Promise<void> {
  const locations = nodeLocationsOf(state);
  const candidates = set.nodes.map(async ({ uuid: node, off }) => {
    const peer = off ? undefined : locations.get(node)?.peer;
    const statuses = peer === undefined ? [] : await engines.of(peer).catch(() => []);
    return { node, history: statuses.find(({ uuid }) => uuid === node)?.report?.history ?? [], progress: 0 };
  });
  const first = firstPrimary(await Promise.all(candidates), set.master);
  if (first.type !== "rivals") return;
  const hostOf = (node: string): string => state.nodes.get(node)?.hostname ?? node;
  throw new AppError("change_refused", {
    what: "cut over",
    reason: `the replicas on ${first.nodes.map(hostOf).join(" and ")} have unrelated data; resync those that are not in sync, or scale to 1 to keep only the data on ${hostOf(set.master)}`,
  });
}
