import type { EpochMs } from "#shared/lib/time.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { ServiceCluster } from "#shared/registry/records/service-cluster.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { serviceClusterKey } from "./schedulable.ts";
import { hostServices, type HostService, type ServiceFacts } from "./host-services.ts";

/** A service cluster as the Cinder clusters API presents it: the registry record plus live host status. */
export interface ServiceClusterView {
  readonly id: number;
  readonly name: string;
  readonly binary: string;
  /** `up` if at least one of the cluster's services is up. */
  readonly state: "up" | "down";
  readonly disabled: boolean;
  readonly disabledReason: string | null;
  readonly numHosts: number;
  readonly numDownHosts: number;
  /** The latest time that any of the services was known to be healthy, or null if none ever was. */
  readonly lastHeartbeat: EpochMs | null;
  readonly createdAt: EpochMs;
  readonly updatedAt: EpochMs | null;
  readonly replicationStatus: string | null;
  readonly frozen: boolean;
  readonly activeBackendId: string | null;
}

/** Returns all service clusters in creation order. `facts` is the agent's `Membership` view. */
export function serviceClusters(
  state: Readonly<RegistryState>,
  facts: ServiceFacts,
  now: EpochMs,
): ServiceClusterView[] {
  const services = Map.groupBy(hostServices(state, facts, now), serviceClusterKey);
  const uids = new Set([...state.members.values()].map(({ uid }) => uid));
  return [...state.serviceClusters.values()]
    .toSorted((a, b) => a.id - b.id)
    .map((cluster) =>
      toView(
        cluster,
        cluster.hosts.filter((uid) => uids.has(uid)),
        services.get(serviceClusterKey({ cluster: cluster.name, binary: cluster.binary })) ?? [],
      ),
    );
}

/** A database's service group is named by its replica set's UUID, which survives a rename. Returns the database's name. */
export function databaseNameOf(state: Readonly<RegistryState>, group: string | null): string | null {
  return appliedConfiguration(state)?.replicaSets.find(({ uuid }) => uuid === group)?.name ?? null;
}

function toView(
  cluster: ServiceCluster,
  hosts: readonly number[],
  services: readonly HostService[],
): ServiceClusterView {
  const { hosts: _hosts, changedAt, ...same } = cluster;
  // A host with several services in the cluster counts as down if any of them is.
  const down = hosts.filter((uid) => {
    const own = services.filter((service) => service.uid === uid);
    return own.length === 0 || own.some(({ up }) => !up);
  });
  const heartbeats = services.flatMap(({ lastHeartbeat }) => lastHeartbeat ?? []);
  return {
    ...same,
    state: services.some(({ up }) => up) ? "up" : "down",
    numHosts: hosts.length,
    numDownHosts: down.length,
    lastHeartbeat: heartbeats.length === 0 ? null : heartbeats.reduce((a, b) => (a > b ? a : b)),
    updatedAt: changedAt,
  };
}
