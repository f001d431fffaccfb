import type { RegistryState } from "#shared/registry/state.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { elasticNodeOf } from "./elastic-clusters.ts";

/** The first rules level at which the ports that muster chooses for a new workload stay off other networks. */
export const PRIVATE_PORTS_SINCE = 6;

/** Whether a workload was created under that rule. An older one keeps listening on all of its host's addresses. */
export function isPrivateByDefault(
  { level, cluster }: Pick<RegistryState, "level" | "cluster">,
  { createdAt }: { readonly createdAt: number },
): boolean {
  return level >= PRIVATE_PORTS_SINCE && createdAt > (cluster?.openPortsUntil ?? -1);
}

/** Whether the ports that muster chooses for an instance are private. `uses` or a list of ports opts an older one in. */
export function hasPrivatePorts(state: Readonly<RegistryState>, instance: Instance): boolean {
  if (Array.isArray(instance.container_port) || instance.uses !== undefined) return true;
  const group = state.elasticClusters.get(elasticNodeOf(state, instance.uuid)?.cluster ?? "");
  return isPrivateByDefault(state, { createdAt: group?.initAt ?? instance.createdAt });
}
