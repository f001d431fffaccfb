import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { nodesOfCluster } from "#shared/registry/queries/elastic-clusters.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import type { Policy } from "#shared/registry/records/elastic-profile-and-policy.ts";
import { effectivePolicies } from "./effective-policies.ts";
import { parseBalancerSettings, type BalancerSettings } from "./balancer-policy-settings.ts";
import { isHealthChecked } from "./node-status.ts";
import { policyType, propertiesOf } from "./profile-policy-validation.ts";

export interface Backend {
  readonly address: string;
  readonly port: number;
}

export function acceptsRequests(
  { action }: Pick<ElasticCluster, "action">,
  { status, port, leaving }: ElasticNode,
): boolean {
  return status === "active" && port !== null && (leaving === null || leaving !== action);
}

/** Returns the load balancer that a host must run for an elastic cluster, or null if none. */
export function balancerSpecFor(
  view: ClusterView,
  self: MemberId,
  cluster: ElasticCluster | undefined,
): { readonly balancing: BalancerSettings; readonly backends: readonly Backend[] } | null {
  if (cluster === undefined || cluster.policies.length === 0) return null;
  const { balancing } = effectivePolicies(view.registry, cluster);
  return balancing === null || !isInZone(view, self, balancing.zone)
    ? null
    : { balancing, backends: backendsOf(view, cluster) };
}

function isInZone({ registry }: ClusterView, peer: MemberId, zone: string | null): boolean {
  return zone === null || groupOf(registry, registry.members.get(peer) ?? {})?.name === zone;
}

/**
 * Returns a load balancer's backend addresses: routable nodes, unless their hosts report them as not running. If there
 * is none, failed nodes are tried too: instances keep running while their agent restarts, and the leader records their
 * recovery only after the agent is back. A node that failed a rollout's health check stays excluded.
 */
function backendsOf(view: ClusterView, cluster: ElasticCluster): readonly Backend[] {
  const { registry } = view;
  const all = nodesOfCluster(registry, cluster.id).flatMap((node) => {
    const { host = null } = registry.instances.get(node.instance) ?? {};
    const member = host === null ? undefined : registry.members.get(host);
    if (member === undefined || node.port === null || node.work !== null) return [];
    const reports = liveReportOf(view, member.peer)?.instances?.instances;
    const report = reports?.find(({ uuid }) => uuid === node.instance);
    if (report !== undefined && report.state !== "up") return [];
    return [{ node, isSilent: report === undefined, address: member.addr, port: node.port }];
  });
  const routable = all.filter(({ node }) => acceptsRequests(cluster, node));
  const unconfirmed = all.filter(
    ({ node, isSilent }) =>
      node.status === "error" &&
      (isSilent || !isHealthChecked(registry, node)) &&
      acceptsRequests(cluster, { ...node, status: "active" }),
  );
  return (routable.length > 0 ? routable : unconfirmed).map(({ address, port }) => ({ address, port }));
}

/** Returns a load-balancing policy's client-facing address or an error message; null for other policies. */
export function resolveVipAddress(
  view: ClusterView,
  cluster: Pick<ElasticCluster, "id">,
  { type, spec }: Policy,
): { readonly address: string } | string | null {
  const known = policyType(type);
  const balancing =
    known?.name === "senlin.policy.loadbalance" ? parseBalancerSettings(propertiesOf(known, spec)) : null;
  if (balancing === null) return null;
  const { registry } = view;
  for (const other of registry.elasticClusters.values()) {
    if (other.id === cluster.id || other.policies.length === 0) continue;
    if (effectivePolicies(registry, other).balancing?.port === balancing.port)
      return `Port ${balancing.port} is already used by scaling group ${other.name}; choose another 'protocol_port' for 'vip'.`;
  }
  const [address] = listenAddressesOf(view, balancing);
  if (address === undefined)
    return `No host ${balancing.zone === null ? "" : `in host group ${balancing.zone} `}has a load balancer; install haproxy and set balancer_listen.`;
  return { address: balancing.address ?? address };
}

/** Returns where clients reach a scaling group's load balancers: at its floating address, or on each host that runs one. */
export function balancerAddressesOf(view: ClusterView, cluster: ElasticCluster): readonly Backend[] {
  const { balancing } = effectivePolicies(view.registry, cluster);
  if (balancing === null) return [];
  const addresses = balancing.address === null ? listenAddressesOf(view, balancing) : [balancing.address];
  return addresses.map((address) => ({ address, port: balancing.port }));
}

function listenAddressesOf(view: ClusterView, { zone }: BalancerSettings): readonly string[] {
  return [...view.registry.members.values()].flatMap(({ peer, addr }) => {
    const listenAddress = liveReportOf(view, peer)?.instances?.balancer;
    if (listenAddress === undefined || !isInZone(view, peer, zone)) return [];
    return [listenAddress === "0.0.0.0" || listenAddress === "::" ? addr : listenAddress];
  });
}
