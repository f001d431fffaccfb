import type { RegistryState } from "#shared/registry/state.ts";

/** Whether the cluster was recovered as a rehearsal. That lasts as long as the cluster. */
export function isRehearsal({ cluster }: Pick<RegistryState, "cluster">): boolean {
  return cluster?.rehearsal !== undefined;
}
