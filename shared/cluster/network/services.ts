import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { containerPortsOf, hasOwnNetwork } from "#shared/model/container-network.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import type { PlannedPublication, PlannedService } from "#shared/model/network-plan.ts";
import { addressTargetOf, type AddressTarget } from "#shared/registry/queries/addresses.ts";
import { databaseNamed, isDatabaseName } from "#shared/registry/queries/databases.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import { publishersOf, templateListOf } from "#shared/registry/queries/publications.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import {
  getsRequests,
  instancesOf,
  isBalancedByRequest,
  routesOfTarget,
} from "#shared/scaling-groups/address-balancers.ts";
import { isIn } from "./attachments.ts";

// Where a container's names, and the published ports, lead.

export interface Reach {
  /** Whether this host's containers reach those of a host. */
  readonly reaches: (peer: string) => boolean;
  /** The last known addresses of ready containers, by instance. They stand in for a host that has not reported yet. */
  readonly known: Readonly<Record<string, string>>;
}

interface ReadyContainer {
  readonly instance: Instance;
  readonly address: string;
  /** Its host's agent does not respond. The container may still run. */
  readonly isSilent: boolean;
}

/** A workload's containers that its load balancers would call. */
export interface ReadyContainers {
  readonly all: readonly ReadyContainer[];
  /** Those that get new connections. */
  readonly serving: readonly ReadyContainer[];
  /** Whether `serving` is all that the load balancers would call. */
  readonly isComplete: boolean;
  /** Whether the workload is between two instances. */
  readonly isAwaited: boolean;
}

interface Listeners {
  /** The addresses of the host's load balancer and of its database proxy. */
  readonly balancer: string;
  readonly proxy: string;
}

/** A database hides a workload of the same name. */
const workloadNamed = (registry: Readonly<RegistryState>, name: string): AddressTarget | null =>
  isDatabaseName(registry, name) ? null : addressTargetOf(registry, name);

/** Returns the names under which a container reaches what it `uses`: its own, and a workload's aliases. */
export function hostNamesOf(registry: Readonly<RegistryState>, name: string): readonly string[] {
  const target = workloadNamed(registry, name);
  if (target === null) return [name];
  if ("instance" in target) return [name, ...(target.instance.aliases ?? [])];
  return [name, ...templateListOf(registry, target.group, "aliases").map(String)];
}

export function serviceOf(
  view: ClusterView,
  name: string,
  at: Listeners,
  ready: ReadyContainers,
): Omit<PlannedService, "address"> {
  const { registry } = view;
  if (isDatabaseName(registry, name)) {
    const { port, engine } = databaseNamed(registry, name) ?? {};
    const ports = engine === undefined ? null : [ENGINES[engine].usualPort];
    return { proxy: port ? { ports, address: at.proxy, port } : null, backends: [] };
  }
  const [target, port] = [addressTargetOf(registry, name), registry.addresses.get(name)?.port];
  if (target === null) return { proxy: null, backends: [] };
  const ports = balancedPortsOf(view, target, ready);
  return {
    proxy: port === undefined || ports?.length === 0 ? null : { ports, address: at.balancer, port },
    backends: ready.serving.map(({ address }) => address),
    ...(ready.isAwaited && { isAwaited: true }),
  };
}

/**
 * Returns the TCP ports of a name that go through the load balancer; null means all. HTTP that is balanced per request
 * does. So do the declared ports while an instance has no address that this host is sure to reach.
 */
function balancedPortsOf(
  view: ClusterView,
  target: AddressTarget,
  { serving, isComplete, isAwaited }: ReadyContainers,
): readonly number[] | null {
  const instances = instancesOf(view, target);
  const listensOnPort = (one: Instance): boolean =>
    containerPortsOf(one).length === 0 &&
    ((serving.length === 0 && !isAwaited) || !hasOwnNetwork(one) || getsRequests(view, target));
  if (instances.some(listensOnPort)) return null;
  const isHttp = "group" in target && isBalancedByRequest(view, target.group);
  if (isComplete && !isHttp) return [];
  const balanced = instances
    .map(containerPortsOf)
    .flatMap((ports) => (isComplete ? ports.slice(0, 1) : ports));
  return [...new Set(balanced)].toSorted((a, b) => a - b);
}

export function readyContainersOf(
  view: ClusterView,
  name: string,
  { reaches, known }: Reach,
): ReadyContainers {
  const { registry, membership } = view;
  const target = workloadNamed(registry, name);
  const { backends, unheard, isAwaited = false } = routesOfTarget(view, target).routes;
  const routed = new Set(backends.map(({ address, port }) => `${address} ${port}`));
  const all = instancesOf(view, target).flatMap((instance) => {
    const host = registry.members.get(assignedHostOf(instance) ?? "");
    if (host === undefined || !reaches(host.peer)) return [];
    const { liveness, report: hostReport } = membership.view(host.peer);
    const report = hostReport?.instances?.instances.find(({ uuid }) => uuid === instance.uuid);
    const isUnheard = report === undefined || report.state === "starting" || unheard === host.addr;
    const isReady = report?.state === "up" && routed.has(`${host.addr} ${report.port}`);
    const address = isReady ? report.address : isUnheard ? known[instance.uuid] : undefined;
    return address === undefined ? [] : { instance, address, isSilent: liveness === "dead" };
  });
  const responsive = all.filter(({ isSilent }) => !isSilent);
  const serving = responsive.length > 0 ? responsive : all;
  return {
    all,
    serving,
    isComplete: serving.length >= Math.max(backends.length, 1),
    isAwaited: isAwaited && serving.length + backends.length === 0,
  };
}

/** Returns the ports that every host serves. During a release, the newest ready container decides where one leads. */
export function publicationsOf(
  registry: Readonly<RegistryState>,
  subnet: string,
  readyOf: (name: string) => ReadyContainers,
): PlannedPublication[] {
  return publishersOf(registry).map(({ name, publication, publicationOf }) => {
    const serving = readyOf(name)
      .serving.toSorted((a, b) => b.instance.createdAt - a.instance.createdAt)
      .flatMap(({ instance, address }) => {
        const own = publicationOf(instance);
        return own === undefined ? [] : [{ own, address }];
      });
    const { protocol, port, to, isLoopback } = serving[0]?.own ?? publication;
    const all = serving.flatMap(({ own, address }) => (own.to === to ? address : []));
    // Only a container of the same host sees the client's address.
    const local = all.filter((address) => isIn(subnet, address));
    const backends = local.length > 0 ? local : all;
    return { protocol, port, to, isLoopback, backends: backends.toSorted() };
  });
}
