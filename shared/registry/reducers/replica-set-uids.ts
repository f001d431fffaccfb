import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export function nextUid(state: RegistryState): number {
  const uid = state.nextSetUid;
  state.nextSetUid += 1;
  return uid;
}

/** Gives each replica set of an older configuration its current uid, else its former one, else a new one. */
export function withUids(state: RegistryState, sets: readonly ReplicaSet[]): ReplicaSet[] {
  return sets.map((set) => {
    const uid = state.replicaSets.get(set.uuid)?.uid ?? set.uid ?? nextUid(state);
    return uid === set.uid ? set : { ...set, uid };
  });
}
