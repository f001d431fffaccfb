import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { recordSet, type Touched } from "#shared/registry/reducers/result-types.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isImplicitlySingle, isImplicitShard, mayHaveChosenPort } from "./readers.ts";

/**
 * Gives each implicit shard its role, records each implicit choice of one replica, and makes chosen ports private.
 * Earlier configuration versions change too, since a rollback brings them back.
 */
export function rewriteReplicaSets(state: RegistryState): Touched[] {
  const fieldsOf = (set: ReplicaSet): Partial<ReplicaSet> => ({
    ...(set.sharding === undefined && isImplicitShard(state, set.uuid) && { sharding: "shard" }),
    ...(set.isSingleByChoice === undefined && isImplicitlySingle(state, set) && { isSingleByChoice: true }),
    ...(mayHaveChosenPort(state, set) && { isPortPrivate: true }),
  });
  const lacksFields = (set: ReplicaSet): boolean => Object.keys(fieldsOf(set)).length > 0;
  // Versions share the records that they have in common, and snapshots store only the others.
  const rewritten = new Map<ReplicaSet, ReplicaSet>();
  const withFields = (set: ReplicaSet): ReplicaSet => {
    if (lacksFields(set) && !rewritten.has(set)) rewritten.set(set, { ...set, ...fieldsOf(set) });
    return rewritten.get(set) ?? set;
  };
  const drafted = [...state.replicaSets.values()].filter(lacksFields);
  const versions = [...state.configVersions.values()].filter(({ replicaSets }) =>
    replicaSets.some(lacksFields),
  );
  for (const set of drafted) state.replicaSets.set(set.uuid, withFields(set));
  for (const one of versions)
    state.configVersions.set(one.version, { ...one, replicaSets: one.replicaSets.map(withFields) });
  return [
    ...drafted.map(({ uuid }) => recordSet("replicaSets", uuid)),
    ...versions.map(({ version }) => recordSet("configVersions", String(version))),
  ];
}
