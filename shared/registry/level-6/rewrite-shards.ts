import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { recordSet, type Touched } from "#shared/registry/reducers/result-types.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isImplicitShard } from "./readers.ts";

/** Gives each implicit shard its role. Earlier configuration versions get it too, since a rollback brings them back. */
export function rewriteImplicitShards(state: RegistryState): Touched[] {
  const lacksRole = (set: ReplicaSet): boolean =>
    set.sharding === undefined && isImplicitShard(state, set.uuid);
  // Versions share the records that they have in common, and snapshots store only the others.
  const rewritten = new Map<ReplicaSet, ReplicaSet>();
  const withRole = (set: ReplicaSet): ReplicaSet => {
    if (lacksRole(set) && !rewritten.has(set)) rewritten.set(set, { ...set, sharding: "shard" });
    return rewritten.get(set) ?? set;
  };
  const drafted = [...state.replicaSets.values()].filter(lacksRole);
  const versions = [...state.configVersions.values()].filter(({ replicaSets }) =>
    replicaSets.some(lacksRole),
  );
  for (const set of drafted) state.replicaSets.set(set.uuid, withRole(set));
  for (const one of versions)
    state.configVersions.set(one.version, { ...one, replicaSets: one.replicaSets.map(withRole) });
  return [
    ...drafted.map(({ uuid }) => recordSet("replicaSets", uuid)),
    ...versions.map(({ version }) => recordSet("configVersions", String(version))),
  ];
}
