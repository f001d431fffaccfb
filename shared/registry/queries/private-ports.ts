import type { RegistryState } from "#shared/registry/state.ts";

/** The first rules level at which the ports that muster chooses for a new workload stay off other networks. */
export const PRIVATE_PORTS_SINCE = 6;

/** Whether a workload was created under that rule. An older one keeps listening on all of its host's addresses. */
export function isPrivateByDefault(
  { level, cluster }: Pick<RegistryState, "level" | "cluster">,
  { createdAt }: { readonly createdAt: number },
): boolean {
  return level >= PRIVATE_PORTS_SINCE && createdAt > (cluster?.openPortsUntil ?? -1);
}
