import type { EpochMs } from "#shared/lib/time.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { COPY_AFTER_MS_DEFAULT } from "#shared/registry/records/cluster.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";

interface LostReplicas {
  readonly set: ReplicaSet;
  /** Uuids of the replica set's nodes whose hosts failed long ago or left. */
  readonly lost: readonly string[];
}

/**
 * Returns the managed replica sets with nodes on hosts that failed long ago or left. Skips sets without a primary,
 * where an operator must decide which node has the newest data.
 */
export function findLostReplicas(state: Readonly<RegistryState>, now: EpochMs): readonly LostReplicas[] {
  const managedSets = [...state.replicaSets.values()].filter(
    ({ copies: replicas }) => replicas !== undefined,
  );
  if (managedSets.length === 0) return [];
  const afterMs = state.cluster?.settings.copyAfterMs ?? COPY_AFTER_MS_DEFAULT;
  const locations = nodeLocationsOf(state);
  const applied = new Set(appliedConfiguration(state)?.replicaSets.map(({ uuid }) => uuid));
  const isLost = (node: string): boolean => {
    const member = state.members.get(locations.get(node)?.peer ?? "");
    return member === undefined || (member.failedAt !== null && now - member.failedAt >= afterMs);
  };
  return managedSets.flatMap((set) => {
    const lost = set.nodes.flatMap(({ uuid }) => (isLost(uuid) ? [uuid] : []));
    const primary = state.masters.get(set.uuid)?.node ?? null;
    const hasPrimary = primary !== null && !lost.includes(primary);
    return lost.length > 0 && hasPrimary && applied.has(set.uuid) ? [{ set, lost }] : [];
  });
}
