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
import { instancesOf, getsRequests, routesOfTarget } from "#shared/scaling-groups/address-balancers.ts";
import { isIn } from "./attachments.ts";

// Where a container's names, and the published ports, lead.

export interface Reach {
  /** Whether this host's containers reach those of a host. */
  readonly reaches: (peer: string) => boolean;
  /** The last known addresses of ready containers, by instance. They stand in for a host that has not reported yet. */
  readonly known: Readonly<Record<string, string>>;
  /** Receives the address of each ready container. */
  readonly found: Record<string, string>;
}

interface Listeners {
  /** The addresses of the host's load balancer and of its database proxy. */
  readonly balancer: string;
  readonly proxy: string;
}

/** Returns the names under which a container reaches what it `uses`: its own, and a workload's aliases. */
export function hostNamesOf(registry: Readonly<RegistryState>, name: string): readonly string[] {
  const target = isDatabaseName(registry, name) ? null : addressTargetOf(registry, name);
  if (target === null) return [name];
  if ("instance" in target) return [name, ...(target.instance.aliases ?? [])];
  return [name, ...templateListOf(registry, target.group, "aliases").map(String)];
}

export function serviceOf(
  view: ClusterView,
  name: string,
  at: Listeners,
  reach: Reach,
): Omit<PlannedService, "address"> {
  const { registry } = view;
  if (isDatabaseName(registry, name)) {
    const { port, engine } = databaseNamed(registry, name) ?? {};
    const ports = engine === undefined ? null : [ENGINES[engine].usualPort];
    return { proxy: port ? { ports, address: at.proxy, port } : null, backends: [] };
  }
  const [target, port] = [addressTargetOf(registry, name), registry.addresses.get(name)?.port];
  if (target === null) return { proxy: null, backends: [] };
  const backends = readyContainersOf(view, target, reach).map(({ address }) => address);
  const ports = balancedPortsOf(view, target, backends.length > 0);
  return {
    proxy: port === undefined || ports?.length === 0 ? null : { ports, address: at.balancer, port },
    backends,
  };
}

/**
 * Returns the TCP ports of a name that go through the load balancer; null means all. A group's declared ports do, so that
 * a release can wait for their connections. So does whatever has no address that this host reaches.
 */
function balancedPortsOf(
  view: ClusterView,
  target: AddressTarget,
  hasBackends: boolean,
): readonly number[] | null {
  const instances = instancesOf(view, target);
  const declared = [...new Set(instances.flatMap(containerPortsOf))].toSorted((a, b) => a - b);
  const listensOnPort = (one: Instance): boolean =>
    containerPortsOf(one).length === 0 && (!hasBackends || !hasOwnNetwork(one) || getsRequests(view, target));
  if (instances.some(listensOnPort)) return null;
  return "instance" in target && hasBackends ? [] : declared;
}

/** Returns the containers of a workload that its load balancers would call. */
function readyContainersOf(view: ClusterView, target: AddressTarget, { reaches, known, found }: Reach) {
  const { registry, membership } = view;
  const { backends, unheard } = routesOfTarget(view, target).routes;
  const routed = new Set(backends.map(({ address, port }) => `${address} ${port}`));
  return instancesOf(view, target).flatMap((instance) => {
    const host = registry.members.get(assignedHostOf(instance) ?? "");
    if (host === undefined || !reaches(host.peer)) return [];
    const report = membership
      .view(host.peer)
      .report?.instances?.instances.find(({ uuid }) => uuid === instance.uuid);
    const isUnheard = report === undefined || report.state === "starting" || unheard === host.addr;
    const isReady = report?.state === "up" && routed.has(`${host.addr} ${report.port}`);
    const address = isReady ? report.address : isUnheard ? known[instance.uuid] : undefined;
    if (address === undefined) return [];
    found[instance.uuid] = address;
    return [{ instance, address }];
  });
}

/** Returns the ports that every host serves. During a release, the newest ready container decides where one leads. */
export function publicationsOf(view: ClusterView, subnet: string, reach: Reach): PlannedPublication[] {
  const ready = new Map<string, ReturnType<typeof readyContainersOf>>();
  return publishersOf(view.registry).map(({ name, publication, publicationOf }) => {
    const target = addressTargetOf(view.registry, name);
    if (!ready.has(name)) ready.set(name, target === null ? [] : readyContainersOf(view, target, reach));
    const serving = (ready.get(name) ?? [])
      .toSorted((a, b) => b.instance.createdAt - a.instance.createdAt)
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
