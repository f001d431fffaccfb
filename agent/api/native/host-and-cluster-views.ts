import type { Queries } from "#agent/api/ports.ts";
import type { HostView } from "#agent/ports/membership.ts";
import type { Cluster } from "#shared/contract/native-api.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { ClusterInfo } from "#shared/registry/records/cluster.ts";

/** Returns a host's state. The local host's is read directly and may be newer than the gossiped one. */
export function hostViewOf(queries: Queries, peer: MemberId): HostView {
  const view = queries.membership.view(peer);
  if (peer !== queries.agent.peer) return view;
  const { name, apiUrls, meshAddrs } = queries.agent;
  return {
    ...view,
    report: { peer, name, facts: queries.inventory.current(), apiUrls, meshAddrs },
    liveness: "alive",
    lastSeenMsAgo: 0,
  };
}

export function clusterSummary(cluster: ClusterInfo): Omit<Cluster, "settings"> {
  return {
    id: cluster.id,
    name: cluster.name,
    rack_aware: cluster.rackAware,
    created_at_ms: cluster.createdAt,
    incarnation: cluster.incarnation,
    recovered_at_ms: cluster.recoveredAt,
  };
}
