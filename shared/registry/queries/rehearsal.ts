import type { RegistryState } from "#shared/registry/state.ts";

/** Whether the cluster was recovered as a rehearsal. That lasts as long as the cluster. */
export function isRehearsal({ cluster }: Pick<RegistryState, "cluster">): boolean {
  return cluster?.rehearsal !== undefined;
}

export const VACANT_PREFIX = "vacant-";

/** Whether a member's slot waits for a host of the rehearsal. Its peer ID belongs to no agent. */
export const isVacant = ({ peer }: { readonly peer: string }): boolean => peer.startsWith(VACANT_PREFIX);
