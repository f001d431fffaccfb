import { whyReservedPort } from "#shared/instances/reserved-ports.ts";
import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { isWildcard } from "#shared/lib/ip-address.ts";
import { claimedPorts } from "#shared/registry/queries/database-claims.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { Binding, ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Policy } from "#shared/registry/records/profile-and-policy.ts";
import { containerPortsOf } from "#shared/model/container-network.ts";
import { IMAGES_OPT_IN_FILE } from "#shared/model/images.ts";
import { addressOfGroup } from "#shared/registry/queries/addresses.ts";
import { acmeNamesOf } from "#shared/registry/queries/site-certificates.ts";
import { describeSite, sitesOf } from "#shared/registry/queries/sites.ts";
import { HTTP_PORT, HTTPS_PORT } from "#shared/model/https.ts";
import { ANY_HOSTS, balancerBindingOf, listenAddressOf } from "./balancer-hosts.ts";
import { effectivePolicies, groupOnPort } from "./effective-policies.ts";
import { parseBalancerSettings, type BalancerSettings } from "./balancer-policy-settings.ts";
import { isFailureUnseen } from "./node-status.ts";
import { policyType, propertiesOf } from "./profile-policy-validation.ts";
import { isLeaving } from "#shared/registry/queries/reconciled-groups.ts";
import { balancerOf } from "./health-check.ts";
import { healthMapOf, runsInside } from "#shared/model/health.ts";

const INSTALL_HAPROXY = `install haproxy on a host that allows images (${IMAGES_OPT_IN_FILE}) or sets balancer_listen to an address`;

type Hosts = Pick<Binding, "usesDefaultHosts">;

export interface Backend {
  readonly address: string;
  readonly port: number;
}

export function acceptsRequests(cluster: Pick<ScalingGroup, "id" | "action">, node: GroupNode): boolean {
  return node.status === "active" && node.port !== null && !isLeaving(cluster, node);
}

/** Returns where load balancers reach a node, or null if it has no host or no port. */
export function backendOf({ instances, members }: ClusterView["registry"], node: GroupNode): Backend | null {
  const member = members.get(instances.get(node.instance)?.host ?? "");
  return member === undefined || node.port === null ? null : { address: member.addr, port: node.port };
}

/** Returns the load balancer that a host must run for a scaling group, or null if none. */
export function balancerSpecFor(
  view: ClusterView,
  self: MemberId,
  cluster: ScalingGroup | undefined,
): { readonly balancing: BalancerSettings; readonly backends: readonly Backend[] } | null {
  if (cluster === undefined || cluster.policies.length === 0) return null;
  const balancing = balancerOf(view.registry, cluster);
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
export function backendsOf(view: ClusterView, cluster: ScalingGroup): readonly Backend[] {
  const { registry } = view;
  // A load balancer cannot run a command, so it relies on the instance's host.
  const isCheckedInside = runsInside(healthMapOf(cluster.desiredState?.health ?? {}));
  const all = nodesOfCluster(registry, cluster.id).flatMap((node) => {
    const backend = backendOf(registry, node);
    if (backend === null || node.work !== null) return [];
    const host = registry.instances.get(node.instance)?.host ?? "";
    const report = liveReportOf(view, host);
    // A silent host's instances may still run, unless it has shut down.
    if (report === null && view.membership.view(host).report?.shutdown !== undefined) return [];
    const { state, health } = report?.instances?.instances.find(({ uuid }) => uuid === node.instance) ?? {};
    return isCheckedInside && (health?.state ?? "passing") !== "passing" ? [] : [{ node, backend, state }];
  });
  const running = all.filter(({ state }) => state === undefined || state === "up");
  const routable = running.filter(({ node }) => acceptsRequests(cluster, node));
  // This host may not have heard yet that an instance has started, although the leader has.
  const justStarted = all.filter(
    ({ node, state }) => (state === "starting" || state === "making") && acceptsRequests(cluster, node),
  );
  const unconfirmed = running.filter(
    ({ node, state }) =>
      node.status === "error" &&
      (state === undefined || !isFailureUnseen(registry, node)) &&
      acceptsRequests(cluster, { ...node, status: "active" }),
  );
  return (routable.length > 0 ? routable : [...justStarted, ...unconfirmed]).map(({ backend }) => backend);
}

/** Returns a load-balancing policy's client-facing address and hosts, or an error message; null for other policies. */
export function resolveVipAddress(
  view: ClusterView,
  cluster: Pick<ScalingGroup, "id">,
  { type, spec }: Pick<Policy, "type" | "spec">,
): (Hosts & { readonly address: string }) | string | null {
  const known = policyType(type);
  const balancing =
    known?.name === "senlin.policy.loadbalance" ? parseBalancerSettings(propertiesOf(known, spec)) : null;
  if (balancing === null) return null;
  const { registry } = view;
  for (const other of registry.scalingGroups.values()) {
    if (other.id === cluster.id || other.policies.length === 0) continue;
    if (effectivePolicies(registry, other).balancing?.port === balancing.port)
      return `Port ${balancing.port} is already used by scaling group ${other.name}; choose another 'protocol_port' for 'vip'.`;
  }
  const address = registry.addresses.values().find(({ port }) => port === balancing.port);
  if (address !== undefined) return `Port ${address.port} is the address of ${address.name}; choose another.`;
  const sites = sitesOf(registry).filter(({ id }) => id !== cluster.id);
  const [site] = sites;
  if (site !== undefined && balancing.port === HTTPS_PORT)
    return `Port ${HTTPS_PORT} is already used for the https of ${describeSite(site)}; choose another.`;
  const [validated] = balancing.port === HTTP_PORT ? acmeNamesOf(sites) : [];
  if (validated !== undefined)
    return `Port ${HTTP_PORT} is needed to obtain the certificate of ${validated}; choose another.`;
  // A changed load balancer stays on the hosts that it has.
  const former = balancerBindingOf(registry.scalingGroups.get(cluster.id));
  const isDefault = former === undefined || former.usesDefaultHosts;
  const hosts: Hosts = isDefault === true ? { usesDefaultHosts: true } : {};
  const listeners = listenersOf(view, balancing, hosts);
  const reserved = groupOnPort(registry, balancing.port)
    ? null
    : whyReserved(view, balancing.port, listeners);
  if (reserved !== null) return reserved;
  const [first] = listeners;
  if (first !== undefined) return { address: balancing.address ?? first.address, ...hosts };
  const remedy = isDefault === true ? INSTALL_HAPROXY : "install haproxy and set balancer_listen";
  return `No host ${balancing.zone === null ? "" : `in host group ${balancing.zone} `}has a load balancer; ${remedy}.`;
}

/** Returns why a group cannot be served on port 443, or null if it can. */
export function whyNoHttps(view: ClusterView, { id }: Pick<ScalingGroup, "id">): string | null {
  const { registry } = view;
  for (const other of registry.scalingGroups.values())
    if (other.id !== id && effectivePolicies(registry, other).balancing?.port === HTTPS_PORT)
      return `port ${HTTPS_PORT} is already the port of scaling group ${other.name}`;
  const listeners = listenersOf(view, { zone: null }, ANY_HOSTS);
  return listeners.length > 0
    ? whyReserved(view, HTTPS_PORT, listeners)
    : `no host has a load balancer; ${INSTALL_HAPROXY}`;
}

/** Returns why load balancers cannot have a port because muster itself listens there, or null. */
function whyReserved(
  view: ClusterView,
  port: number,
  listeners: ReturnType<typeof listenersOf>,
): string | null {
  if (claimedPorts(view.registry).has(port)) return `port ${port} belongs to a database; choose another port`;
  return whyReservedPort(
    view,
    port,
    listeners.map(({ peer, bound }) => ({ peer, address: bound })),
  );
}

/** Returns where clients reach a scaling group's load balancers: at its floating address, or on each host that runs one. */
export function balancerAddressesOf(view: ClusterView, cluster: ScalingGroup): readonly Backend[] {
  const { balancing } = effectivePolicies(view.registry, cluster);
  if (balancing === null) return [];
  const addresses =
    balancing.address === null
      ? listenersOf(view, balancing, balancerBindingOf(cluster)).map(({ address }) => address)
      : [balancing.address];
  return addresses.map((address) => ({ address, port: balancing.port }));
}

/** Returns the responsive hosts that may run a load balancer for a cluster. */
export function balancerHostsOf(view: ClusterView, cluster: ScalingGroup): readonly MemberId[] {
  if (addressOfGroup(view.registry, cluster) !== undefined) return anyBalancerHosts(view);
  const { balancing } = effectivePolicies(view.registry, cluster);
  return balancing === null
    ? []
    : listenersOf(view, balancing, balancerBindingOf(cluster)).map(({ peer }) => peer);
}

/** Returns a node's responsive host, if containers may call it by name without a load balancer. Otherwise null. */
export function directlyCalledHostOf(
  view: ClusterView,
  cluster: ScalingGroup,
  node: GroupNode,
): MemberId | null {
  const instance = view.registry.instances.get(node.instance);
  if (!instance?.host || containerPortsOf(instance).length === 0) return null;
  const isCalled = addressOfGroup(view.registry, cluster) !== undefined;
  return isCalled && liveReportOf(view, instance.host) !== null ? instance.host : null;
}

/** Returns the responsive hosts that offer a load balancer. */
export function anyBalancerHosts(view: ClusterView): readonly MemberId[] {
  return listenersOf(view, { zone: null }, ANY_HOSTS).map(({ peer }) => peer);
}

function listenersOf(view: ClusterView, { zone }: Pick<BalancerSettings, "zone">, hosts: Hosts | undefined) {
  return [...view.registry.members.values()].flatMap(({ peer, addr }) => {
    const listenAddress = listenAddressOf(liveReportOf(view, peer)?.instances, hosts);
    if (listenAddress === null || !isInZone(view, peer, zone)) return [];
    return [{ peer, bound: listenAddress, address: isWildcard(listenAddress) ? addr : listenAddress }];
  });
}
