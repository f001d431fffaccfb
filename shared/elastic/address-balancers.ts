import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { fixedAddressOf, resolveNic } from "#shared/instances/nics.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { canonicalAddress } from "#shared/lib/ip-address.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import type { AddressTarget } from "#shared/registry/queries/addresses.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { backendsOf, type Backend } from "./balancer-backends.ts";
import type { BalancerSettings } from "./balancer-policy-settings.ts";
import { effectivePolicies } from "./effective-policies.ts";
import { balancerMonitorOf } from "./health-check.ts";
import type { HaproxySpec } from "./haproxy-config.ts";
import { CONTAINER_SUBNET, containerPortsOf } from "#shared/model/container-network.ts";
import { nodesOfCluster } from "#shared/registry/queries/elastic-clusters.ts";

// The load balancer behind `{ address: NAME }` and `uses`. A host runs it for its own instances, and for a group's `https`.

/** Nearly the longest timeout that HAProxy accepts. TCP keepalives find the connections whose peer is gone. */
const IDLE_MS = 24 * 86_400_000;

export interface Routes {
  readonly backends: readonly Backend[];
  /** A host about whose backends nothing is known now. A running load balancer keeps those that it has there. */
  readonly unheard?: string;
}

export function addressBalancerOf(
  view: ClusterView,
  port: number,
  target: AddressTarget | null,
): Routes & Pick<HaproxySpec, "balancing" | "targetPorts"> {
  const plain: BalancerSettings = {
    port,
    address: null,
    connectionsMax: -1,
    clientMs: IDLE_MS,
    nodeMs: IDLE_MS,
    isHttp: false,
    method: "roundrobin",
    cookie: null,
    monitor: null,
    startS: 0,
    zone: null,
  };
  if (target === null) return { balancing: plain, backends: [] };
  if ("instance" in target)
    return {
      balancing: plain,
      ...withContainerPorts(view, [target.instance], routesTo(view, target.instance)),
    };
  const { group } = target;
  const instances = nodesOfCluster(view.registry, group.id).flatMap(
    ({ instance }) => view.registry.instances.get(instance) ?? [],
  );
  const { health, https } = group.desiredState;
  const { balancing } = effectivePolicies(view.registry, group);
  // Balancing requests lets an instance leave although a client keeps its connection open.
  const isHttp = https !== undefined || (balancing?.isHttp ?? health !== null);
  const monitor = balancerMonitorOf(group, balancing);
  const routes = withContainerPorts(view, instances, { backends: backendsOf(view, group) });
  return { balancing: { ...plain, isHttp, monitor }, ...routes };
}

/** Adds the ports of a target's containers, which differ during a release, and the backends for their further ports. */
function withContainerPorts(
  { registry, membership }: ClusterView,
  instances: readonly Instance[],
  routes: Routes,
): Routes & Pick<HaproxySpec, "targetPorts"> {
  const lists = instances.map(containerPortsOf);
  if (lists.every(({ length }) => length === 0)) return routes;
  const sorted = (ports: readonly number[]) => [...new Set(ports)].toSorted((a, b) => a - b);
  const first = lists.some(({ length }) => length === 0)
    ? null
    : sorted(lists.flatMap((one) => one.slice(0, 1)));
  const further = sorted(lists.flatMap((one) => one.slice(1)));
  const routed = new Set(routes.backends.map(({ address, port }) => `${address} ${port}`));
  const more = (further.length === 0 ? [] : instances).flatMap((instance) => {
    const { peer = "", addr: address = "" } = registry.members.get(assignedHostOf(instance) ?? "") ?? {};
    const reports = membership.view(peer).report?.instances?.instances;
    const { port, furtherPorts } = reports?.find(({ uuid }) => uuid === instance.uuid) ?? {};
    if (port === undefined || !routed.has(`${address} ${port}`)) return [];
    const own: Readonly<Record<number, number>> = {
      [containerPortsOf(instance)[0] ?? 0]: port,
      ...furtherPorts,
    };
    return further.flatMap((furtherPort) =>
      own[furtherPort] ? { address, port: own[furtherPort], furtherPort } : [],
    );
  });
  // Leaving instances keep their slots for a while. The count changes seldom, since each change reloads HAProxy.
  const slots = further.length === 0 ? 0 : 2 ** Math.ceil(Math.log2(2 * instances.length + 16));
  return { ...routes, backends: [...routes.backends, ...more], targetPorts: { first, further, slots } };
}

/**
 * Returns the IP addresses and networks from which an address's users connect to this host, or null if one of its own is a guest on a
 * bridge that obtains its own. A user on another host is a VM, which keeps its first host's address when it migrates.
 * `source` is the address from which this host connects to itself.
 */
export function addressClientsOf(
  registry: ClusterView["registry"],
  self: Member,
  { users, source }: { readonly users: readonly Instance[]; readonly source: string },
): readonly string[] | null {
  const clients = new Set([self.addr, source]);
  for (const user of users) {
    const host = registry.members.get(assignedHostOf(user) ?? "") ?? self;
    const nics = INSTANCE_KINDS[user.kind].isGuest
      ? user.nics.map((nic) => resolveNic(registry, host, nic))
      : [];
    const bridged = nics.filter(({ link }) => link !== "");
    if (host === self && bridged.some((nic) => fixedAddressOf(nic, bridged) === null)) return null;
    for (const address of [host.addr, ...bridged.flatMap(({ ip }) => ip ?? [])]) clients.add(address);
  }
  return [...[...clients].flatMap((text) => canonicalAddress(text) ?? []).toSorted(byText), CONTAINER_SUBNET];
}

/** Only its host's report has a standalone instance's port. The instance keeps running while that agent is down. */
export function routesTo({ registry, membership }: ClusterView, instance: Instance): Routes {
  const member = registry.members.get(assignedHostOf(instance) ?? "");
  if (member === undefined) return { backends: [] };
  const reports = membership.view(member.peer).report?.instances?.instances;
  const { state = "starting", port } = reports?.find(({ uuid }) => uuid === instance.uuid) ?? {};
  if (state === "starting") return { backends: [], unheard: member.addr };
  return { backends: state === "up" && port !== undefined ? [{ address: member.addr, port }] : [] };
}
