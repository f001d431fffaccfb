import type { EpochMs } from "#shared/lib/time.ts";
import { appliedContent } from "#shared/registry/queries/database-config.ts";
import { COPY_AFTER_MS_DEFAULT } from "#shared/registry/records/cluster.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import type { Database } from "#shared/registry/queries/databases.ts";
import { isManaged } from "#shared/registry/queries/managed-replica-sets.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";

interface LostReplicas {
  readonly database: Database;
  /** Uuids of the replica set's nodes whose hosts failed long ago or left. */
  readonly lost: readonly string[];
}

/**
 * Returns the managed replica sets with nodes on hosts that failed long ago or left. Skips sets without a primary,
 * where an operator must decide which node has the newest data.
 */
export function findLostReplicas(state: Readonly<RegistryState>, now: EpochMs): readonly LostReplicas[] {
  const managedSets = appliedContent(state).replicaSets.filter(isManaged);
  if (managedSets.length === 0) return [];
  const afterMs = state.cluster?.settings.copyAfterMs ?? COPY_AFTER_MS_DEFAULT;
  const locations = nodeLocationsOf(state);
  const isLost = (node: string): boolean => {
    const member = state.members.get(locations.get(node)?.peer ?? "");
    return member === undefined || (member.failedAt !== null && now - member.failedAt >= afterMs);
  };
  return managedSets.flatMap(({ uuid: id, nodes }) => {
    const database = nodes.some(({ uuid }) => isLost(uuid)) ? databaseOf(state, id) : undefined;
    const lost = database?.replicas.map(({ uuid }) => uuid).filter(isLost) ?? [];
    const primary = state.masters.get(id)?.node ?? null;
    const hasPrimary = primary !== null && !lost.includes(primary);
    return database !== undefined && lost.length > 0 && hasPrimary ? [{ database, lost }] : [];
  });
}
