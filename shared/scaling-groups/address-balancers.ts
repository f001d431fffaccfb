import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { fixedAddressOf, resolveNic } from "#shared/instances/nics.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { canonicalAddress } from "#shared/lib/ip-address.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import type { AddressTarget } from "#shared/registry/queries/addresses.ts";
import { assignedHostOf, isStandalone } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { isAwaited } from "./awaited-backends.ts";
import { backendsOf, type Backend } from "./balancer-backends.ts";
import type { HealthMonitor } from "./balancer-policy-settings.ts";
import { effectivePolicies } from "./effective-policies.ts";
import { balancerMonitorOf, balancerOf, standaloneHealthOf } from "./health-check.ts";
import type { ReconciledGroup } from "#shared/registry/queries/reconciled-groups.ts";
import { containerPortsOf, hasOwnNetwork } from "#shared/model/container-network.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { healthPathOf } from "#shared/model/health.ts";

// Where `{ address: NAME }`, `uses` and `https` lead. A host serves an address only for its own instances.

type RegistryView = Pick<ClusterView, "registry">;

export interface Routes {
  readonly backends: readonly Backend[];
  /** A host about whose backends nothing is known now. A running load balancer keeps those that it has there. */
  readonly unheard?: string;
  /** Whether requests wait if no backend takes them; see `isAwaited`. */
  readonly isAwaited?: boolean;
}

export interface AddressRoutes {
  readonly isHttp: boolean;
  readonly monitor: HealthMonitor | null;
  /** The number of instances to expect. */
  readonly size: number;
  readonly first: Routes;
  /** The ports of the target's containers that lead to `first`. They differ during a release. Null means any. */
  readonly firstPorts: readonly number[] | null;
  /** The containers' other ports. */
  readonly further: ReadonlyMap<number, Routes>;
}

/** Returns the backends of a group or an instance, and how load balancers check them. */
export function routesOfTarget(
  view: ClusterView,
  target: AddressTarget | null,
): Pick<AddressRoutes, "monitor" | "size"> & { readonly routes: Routes } {
  if (target === null) return { monitor: null, size: 0, routes: { backends: [] } };
  const awaited = { isAwaited: isAwaited(view, target) };
  if ("instance" in target)
    return { monitor: null, size: 1, routes: { ...routesTo(view, target.instance), ...awaited } };
  const { group } = target;
  const monitor = balancerMonitorOf(group, effectivePolicies(view.registry, group).balancing);
  return { monitor, size: group.desired, routes: { backends: backendsOf(view, group), ...awaited } };
}

export function addressRoutesOf(view: ClusterView, target: AddressTarget | null): AddressRoutes {
  const { routes: first, ...checked } = routesOfTarget(view, target);
  const instances = instancesOf(view, target);
  const lists = instances.map(containerPortsOf);
  const sorted = (ports: readonly number[]) => [...new Set(ports)].toSorted((a, b) => a - b);
  const hasAnyPort = lists.length === 0 || lists.some(({ length }) => length === 0);
  const further = sorted(lists.flatMap((one) => one.slice(1))).map(
    (port) => [port, { ...first, backends: backendsAt(view, instances, first, port) }] as const,
  );
  return {
    ...checked,
    isHttp: target !== null && "group" in target && isBalancedByRequest(view, target.group),
    first,
    firstPorts: hasAnyPort ? null : sorted(lists.flatMap((one) => one.slice(0, 1))),
    further: new Map(further),
  };
}

export function instancesOf({ registry }: RegistryView, target: AddressTarget | null): readonly Instance[] {
  if (target === null) return [];
  if ("instance" in target) return [target.instance];
  return nodesOfCluster(registry, target.group.id).flatMap(
    ({ instance }) => registry.instances.get(instance) ?? [],
  );
}

/** Balancing requests lets an instance leave although a client keeps its connection open. */
export function isBalancedByRequest({ registry }: RegistryView, group: ReconciledGroup): boolean {
  const { health, https } = group.desiredState;
  return (
    https !== undefined ||
    (effectivePolicies(registry, group).balancing?.isHttp ?? healthPathOf(health) !== undefined)
  );
}

/** Whether muster itself calls a workload's `$PORT`. Its name then leads there from any port. */
export function getsRequests(view: RegistryView, target: AddressTarget): boolean {
  if ("instance" in target) return Boolean(target.instance.https ?? healthPathOf(target.instance.health));
  return isBalancedByRequest(view, target.group) || balancerOf(view.registry, target.group) !== null;
}

/** Whether a workload must listen at its `$PORT`. A container that declares no port may listen at any others instead. */
export function hasKnownPort(view: RegistryView, target: AddressTarget): boolean {
  const isKnown = (one: Instance): boolean => !hasOwnNetwork(one) || containerPortsOf(one).length > 0;
  return instancesOf(view, target).some(isKnown) || getsRequests(view, target);
}

/** Whether a standalone instance without a health check gets requests only once it has opened its port. */
export function isAwaitedAtPort(registry: ClusterView["registry"], instance: Instance): boolean {
  const isCalled = instance.https !== undefined || registry.addresses.has(instance.name);
  const isUnchecked = isStandalone(instance) && instance.health === undefined;
  return isCalled && isUnchecked && hasKnownPort({ registry }, { instance });
}

/** Returns where a container port is served by those instances that `routes` lead to. */
function backendsAt(
  { registry, membership }: ClusterView,
  instances: readonly Instance[],
  routes: Routes,
  containerPort: number,
): readonly Backend[] {
  const routed = new Set(routes.backends.map(({ address, port }) => `${address} ${port}`));
  return instances.flatMap((instance) => {
    const { peer = "", addr: address = "" } = registry.members.get(assignedHostOf(instance) ?? "") ?? {};
    const reports = membership.view(peer).report?.instances?.instances;
    const { port, furtherPorts } = reports?.find(({ uuid }) => uuid === instance.uuid) ?? {};
    if (port === undefined || !routed.has(`${address} ${port}`)) return [];
    const own = containerPortsOf(instance)[0] === containerPort ? port : furtherPorts?.[containerPort];
    return own ? { address, port: own } : [];
  });
}

/** A container keeps its address in this subnet from 0.6.0 until its next start. */
const LINK_LOCAL_CONTAINERS = "169.254.64.0/18";

export interface AddressClients {
  /** The IP addresses and networks from which the address's users are known to connect. */
  readonly own: readonly string[];
  /** Whether a user on this host is a guest on a bridge that obtains its own IP address. */
  readonly admitsAll: boolean;
}

/**
 * Returns who connects to an address of this host. A user on another host is a VM, which keeps its first host's address when it migrates.
 * `source` is the address from which this host connects to itself, and `subnet` that of its containers.
 */
export function addressClientsOf(
  registry: ClusterView["registry"],
  self: Member,
  {
    users,
    source,
    subnet,
  }: { readonly users: readonly Instance[]; readonly source: string; readonly subnet: string | null },
): AddressClients {
  const clients = new Set([self.addr, source]);
  let admitsAll = false;
  for (const user of users) {
    const host = registry.members.get(assignedHostOf(user) ?? "") ?? self;
    const nics = INSTANCE_KINDS[user.kind].isGuest
      ? user.nics.map((nic) => resolveNic(registry, host, nic))
      : [];
    const bridged = nics.filter(({ link }) => link !== "");
    admitsAll ||= host === self && bridged.some((nic) => fixedAddressOf(nic, bridged) === null);
    for (const address of [host.addr, ...bridged.flatMap(({ ip }) => ip ?? [])]) clients.add(address);
  }
  const addresses = [...clients].flatMap((text) => canonicalAddress(text) ?? []).toSorted(byText);
  return { own: [...addresses, ...(subnet === null ? [] : [subnet]), LINK_LOCAL_CONTAINERS], admitsAll };
}

/** Only its host's report has a standalone instance's port and health. The instance keeps running while that agent is down. */
export function routesTo({ registry, membership }: ClusterView, instance: Instance): Routes {
  const member = registry.members.get(assignedHostOf(instance) ?? "");
  if (member === undefined) return { backends: [] };
  const reports = membership.view(member.peer).report?.instances?.instances;
  const report = reports?.find(({ uuid }) => uuid === instance.uuid);
  const { state = "starting", port, awaitedPort } = report ?? {};
  const health = standaloneHealthOf(instance, report);
  if (state === "starting" || (state === "up" && (health === undefined || awaitedPort === "unchecked")))
    return { backends: [], unheard: member.addr };
  const serves =
    state === "up" && awaitedPort === undefined && (health === null || health?.state === "passing");
  return { backends: serves && port !== undefined ? [{ address: member.addr, port }] : [] };
}
