import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { recordSet, type Touched } from "./result-types.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";
import { replicaSetsByUuid } from "#shared/registry/queries/staged-configuration.ts";

/** Allocates a replica set uid; undefined below the rules level that introduced them. */
export function nextUid(state: RegistryState): number | undefined {
  if (state.level < SINCE.replicaSetUids) return undefined;
  const uid = state.nextSetUid;
  state.nextSetUid += 1;
  return uid;
}

/** Gives each replica set of an older configuration its current uid, else its former one, else a new one. */
export function withUids(state: RegistryState, sets: readonly ReplicaSet[]): ReplicaSet[] {
  return sets.map((set) => {
    const uid = state.replicaSets.get(set.uuid)?.uid ?? set.uid ?? nextUid(state);
    return uid === undefined || uid === set.uid ? set : { ...set, uid };
  });
}

/** Assigns uids to existing replica sets when the cluster reaches the level that introduces them. */
export function backfillSetUids(state: RegistryState): readonly Touched[] {
  if (state.level !== SINCE.replicaSetUids) return [];
  for (const set of withUids(state, replicaSetsByUuid(state))) state.replicaSets.set(set.uuid, set);
  return [...state.replicaSets.keys()].map((id) => recordSet("replicaSets", id));
}
