import type { EngineReports } from "#agent/ports/database-engines.ts";
import { firstPrimary } from "#shared/databases/ha/initial-primary.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Returns two replicas whose data has no common history, which blocks a set's first election, or null. */
export async function findUnrelatedReplicas(
  state: Readonly<RegistryState>,
  set: ReplicaSet,
  engines: Pick<EngineReports, "of">,
): Promise<readonly [string, string] | null> {
  const locations = nodeLocationsOf(state);
  const candidates = set.nodes.map(async ({ uuid: node, off }) => {
    const peer = off ? undefined : locations.get(node)?.peer;
    const statuses = peer === undefined ? [] : await engines.of(peer, node).catch(() => []);
    return { node, history: statuses.find(({ uuid }) => uuid === node)?.report?.history ?? [], progress: 0 };
  });
  const first = firstPrimary(await Promise.all(candidates), set.master);
  return first.type === "rivals" ? first.nodes : null;
}
