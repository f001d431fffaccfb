import type { RegistryState } from "#shared/registry/state.ts";

/** Whether a replica set is exempt: in `safe` mode, it still accepts writes at its primary's own address. */
export function keepsDirectWrites({ cluster }: Pick<RegistryState, "cluster">, replicaset: string): boolean {
  return cluster?.directWriteSets?.includes(replicaset) === true;
}
