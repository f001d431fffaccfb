import type { ServiceCluster } from "#shared/registry/records/service-cluster.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Defaults of a service cluster, as in the Cinder clusters API. */
export const SERVICE_CLUSTER_DEFAULTS = {
  disabled: false,
  disabledReason: null,
  replicationStatus: "not-capable",
  frozen: false,
  activeBackendId: null,
} as const;

export function hasOperatorSettings(cluster: ServiceCluster): boolean {
  const { disabled, replicationStatus, frozen, activeBackendId } = cluster;
  const isReplicated =
    replicationStatus !== SERVICE_CLUSTER_DEFAULTS.replicationStatus || activeBackendId !== null;
  return disabled || frozen || isReplicated;
}

export function findServiceCluster(
  { serviceClusters }: Pick<RegistryState, "serviceClusters">,
  name: string,
  binary: string,
): ServiceCluster | undefined {
  for (const one of serviceClusters.values()) if (one.name === name && one.binary === binary) return one;
  return undefined;
}
