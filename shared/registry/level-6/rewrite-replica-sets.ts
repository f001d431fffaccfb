import { traitsOf } from "#shared/model/engine-kinds.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";
import { REPLICAS_DEFAULT, type ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { recordSet, type Touched } from "#shared/registry/reducers/result-types.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { ReplicaSetAtLevel6 } from "./markers.ts";
import { isImplicitShard, mayHaveChosenPort } from "./readers.ts";

/**
 * Gives each implicit shard its role, makes chosen ports private, and records what is known of why a database is `fast` or
 * has one replica. Earlier configuration versions change too, since a rollback brings them back.
 */
export function rewriteReplicaSets(state: RegistryState): Touched[] {
  const sets = [...state.configVersions.values()].flatMap(({ replicaSets }) => replicaSets);
  const onceSafe = new Set(sets.filter((set) => set.promise === "safe").map(({ uuid }) => uuid));
  // PostgreSQL, the engine with storage fields, has always been `safe` by default.
  const isFastByChoice = ({ uuid, promise: durability, copies }: ReplicaSet): boolean =>
    durability === undefined &&
    copies !== undefined &&
    (onceSafe.has(uuid) || traitsOf(databaseOf(state, uuid)?.engine)?.hasStorageFields === true);
  const fieldsOf = (set: ReplicaSet): Partial<ReplicaSet> => ({
    ...(set.sharding === undefined && isImplicitShard(state, set.uuid) && { sharding: "shard" }),
    ...(isFastByChoice(set) && { promise: "fast" }),
    ...(isSingleForLackOfHosts(state, set) && { growsTo: REPLICAS_DEFAULT }),
    ...(mayHaveChosenPort(state, set) && { isPortPrivate: true }),
  });
  // Versions share the records that they have in common, and snapshots store only the others.
  const rewritten = new Map<ReplicaSet, ReplicaSet>();
  for (const set of new Set<ReplicaSetAtLevel6>([...sets, ...state.replicaSets.values()])) {
    const [{ isSingleByChoice, ...kept }, fields] = [set, fieldsOf(set)];
    if (isSingleByChoice || Object.keys(fields).length > 0) rewritten.set(set, { ...kept, ...fields });
  }
  const lacksFields = (set: ReplicaSet): boolean => rewritten.has(set);
  const withFields = (set: ReplicaSet): ReplicaSet => rewritten.get(set) ?? set;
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

/** Whether a database is known to have got its one replica while the cluster had one host. */
function isSingleForLackOfHosts(state: RegistryState, set: ReplicaSetAtLevel6): boolean {
  const { uuid, copies, isSingleByChoice, isPortPrivate } = set;
  if (copies !== 1 || isSingleByChoice) return false;
  const { options = {}, memory = null } = databaseOf(state, uuid) ?? {};
  // The Redis Enterprise API, whose default is one replica, gives every database all three of these.
  if (!isPortPrivate && memory !== null && "maxmemory-policy" in options) return false;
  // The database is at least as old as the first change of its primary that is still recorded.
  const existedAt = state.masters.get(uuid)?.history?.[0]?.at ?? Infinity;
  return [...state.members.values()].filter(({ addedAt }) => addedAt <= existedAt).length <= 1;
}
