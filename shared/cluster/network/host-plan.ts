import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { APPLICATION_RANGES } from "#shared/instances/fixed-ports.ts";
import { isBridgedGuest } from "#shared/instances/nics.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";
import { canonicalAddress, familyOf, isLoopback, isWildcard } from "#shared/lib/ip-address.ts";
import { hasOwnNetwork } from "#shared/model/container-network.ts";
import type { EndedFlows, NetworkPlan, PlannedContainer, Tunnel } from "#shared/model/network-plan.ts";
import { rangeOf, serviceBlockOf, subnetFor } from "#shared/model/network-range.ts";
import { hostPortOf } from "#shared/model/published-ports.ts";
import { instancesOn } from "#shared/registry/queries/host-load.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { workloadNameOf } from "#shared/registry/queries/publications.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { isIn, type Attachments } from "./attachments.ts";
import { leastMtuOf, linkOf, type LinkFacts, type PeerLink } from "./peers.ts";
import { rangesOf } from "./port-ranges.ts";
import {
  fixedPortsOf,
  namedPortsOf,
  privateRangesOf,
  publicPortsOf,
  replicaPortsOf,
  tunneledRangesOf,
  type PortFacts,
} from "./private-ports.ts";
import {
  publicationsOf,
  readyContainersOf,
  serviceOf,
  type Reach,
  type ReadyContainers,
} from "./services.ts";

/** What a host knows about itself, beside the registry and the gossip. */
export interface NetworkFacts extends PortFacts, Pick<LinkFacts, "proven"> {
  readonly self: Member;
  readonly subnet: string;
  /** Null if the host cannot run WireGuard. */
  readonly tunnel: Pick<Tunnel, "port" | "mtu" | "agentPorts"> | null;
  /** The keys of the peers to which only small packets pass. */
  readonly narrow: readonly string[];
  /** The networks of `workload_ports_from`. */
  readonly networks: readonly string[];
  /** The ports with a listener, such as `53/udp`, which a `publish` must not take over. */
  readonly listeningPorts: readonly string[];
  readonly proxyAddress: string;
  readonly resolver: string | null;
  readonly attachments: Attachments;
  /** The port of each instance that runs here. */
  readonly ownPorts: ReadonlyMap<string, number>;
  readonly permits: NetworkPlan["permits"];
  /** See `Reach`. */
  readonly known: Reach["known"];
  /** The last known addresses of each host. They stand in for a host that has not reported yet. */
  readonly addresses: Readonly<Record<string, readonly string[]>>;
}

export interface PlannedNetwork extends Pick<NetworkFacts, "known" | "addresses"> {
  readonly plan: NetworkPlan;
}

const usersByName = defineIndex((one: Instance) => one.uses ?? []);
const bridgedGuests = defineIndex((one: Instance) => (isBridgedGuest(one) ? ["all"] : []));

const sorted = (texts: Iterable<string>): string[] => [...new Set(texts)].toSorted();

/** Returns what one host's kernel must do. It names only the workloads that the host's own containers deal with. */
export function planNetwork(view: ClusterView, facts: NetworkFacts): PlannedNetwork {
  const [{ registry }, { self, subnet }] = [view, facts];
  const members = membersByUid(registry);
  const linkFacts = { level: registry.level, hasTunnel: facts.tunnel !== null, proven: facts.proven };
  const links = new Map(
    members.filter((one) => one !== self).map((one) => [one, linkOf(self, one, linkFacts)]),
  );
  const addresses = Object.fromEntries(members.map((one) => [one.peer, addressesOf(view, one, facts)]));
  // Agents with loopback addresses share one machine, and its routes.
  const reached = members.filter(
    (one) => one === self || links.get(one) === "tunnel" || isLoopback(one.addr),
  );
  const peers = new Set(reached.map(({ peer }) => peer));
  const reach: Reach = { reaches: (peer) => peers.has(peer), known: facts.known };
  const ready = new Map<string, ReadyContainers>();
  const readyOf = (name: string): ReadyContainers => {
    const containers = ready.get(name) ?? readyContainersOf(view, name, reach);
    ready.set(name, containers);
    return containers;
  };
  const attached = Object.entries(facts.attachments).filter(([, { address }]) => isIn(subnet, address));
  const names = new Map(attached.flatMap(([, { services }]) => Object.entries(services)));
  const listeners = { balancer: self.addr, proxy: facts.proxyAddress };
  const [published, publicPorts] = [
    publicationsOf(registry, subnet, readyOf).filter(
      (one) => !facts.listeningPorts.includes(hostPortOf(one)),
    ),
    publicPortsOf(registry),
  ];
  const services = sorted(names.keys()).map((name) => ({
    address: names.get(name) ?? "",
    ...serviceOf(view, name, listeners, readyOf(name)),
  }));
  const known = Object.fromEntries(
    ready
      .values()
      .flatMap(({ all }) => all.map(({ instance, address }) => [instance.uuid, address] as const)),
  );
  const [fixed, replicaPorts] = [fixedPortsOf(registry), replicaPortsOf(registry)];
  const guests = [...bridgedGuests(registry.instances).get("all")];
  const open = [
    ...publicPorts,
    ...fixed.flatMap(({ peer, port }) => (peer === self.peer ? port : [])),
    ...published.flatMap(({ protocol, port }) => (protocol === "tcp" ? port : [])),
  ];
  const plan: NetworkPlan = {
    address: self.addr,
    subnet,
    serviceBlock: serviceBlockOf(subnet),
    subnets: sorted([subnet, ...members.flatMap((one) => subnetOfHost(one, subnet))]),
    hosts: sorted(Object.values(addresses).flat()),
    tunnel: tunnelOf(facts, links, tunneledRangesOf(registry, facts, replicaPorts)),
    privatePorts: isLoopback(self.addr) ? [] : privateRangesOf(registry, facts, replicaPorts, open),
    admitted: sorted([
      ...facts.networks,
      ...[...links].flatMap(([{ peer }, link]) =>
        link === "direct" || link === "probing" ? (addresses[peer] ?? []) : [],
      ),
      ...routable(guests.flatMap(({ nics }) => nics.flatMap(({ ip }) => ip ?? []))),
    ]),
    guests: guests.flatMap((one) =>
      one.nics
        .filter(({ ip }) => !ip)
        .flatMap(({ mac }) => namedPortsOf(registry, one).map((port) => ({ mac, port }))),
    ),
    directPorts: facts.hasDirectDatabases ? rangesOf(replicaPorts) : [],
    publicPorts,
    fixedPorts: fixed.flatMap(({ peer, port }) =>
      (addresses[peer] ?? []).filter((one) => familyOf(one) === "ipv4").map((address) => ({ address, port })),
    ),
    resolver: facts.resolver,
    containers: attached.map(([uuid, one]) => containerOf(view, facts, uuid, one)),
    services,
    published,
    targets: sorted(Object.values(known)),
    applicationPorts: rangesOf(APPLICATION_RANGES, open),
    programs: instancesOn(registry, self.peer)
      .instances.filter((one) => !hasOwnNetwork(one))
      .map((one) => ({
        uuid: one.uuid,
        ports: [facts.ownPorts.get(one.uuid) ?? [], namedPortsOf(registry, one)].flat(),
      })),
    permits: facts.permits,
  };
  return { plan, known, addresses };
}

/** Agents with loopback addresses record no subnet, since they need no tunnel. */
function subnetOfHost({ network, addr, uid }: Member, own: string): string | never[] {
  return network?.subnet ?? (isLoopback(addr) ? subnetFor(rangeOf(own), uid) : null) ?? [];
}

/** A connection comes from whichever address the member's routes choose, such as its NIC's primary one. */
function addressesOf({ membership }: ClusterView, member: Member, facts: NetworkFacts): string[] {
  const reported = membership.view(member.peer).report?.facts.static.addresses.map(({ address }) => address);
  const listening = member.mesh_addrs.map((multiaddr) => multiaddr.split("/")[2] ?? "");
  return routable([
    member.addr,
    ...member.external_addrs,
    ...listening,
    ...(reported ?? facts.addresses[member.peer] ?? []),
  ]);
}

function routable(texts: readonly string[]): string[] {
  const addresses = [...new Set(texts)].flatMap((text) => canonicalAddress(text.replace(/%.*/, "")) ?? []);
  return sorted(addresses.filter((address) => !isLoopback(address) && !isWildcard(address)));
}

function tunnelOf(
  { tunnel, self, narrow }: NetworkFacts,
  links: ReadonlyMap<Member, PeerLink>,
  ports: Tunnel["ports"],
): Tunnel | null {
  // An address has one peer. A host that has failed may have left its own to another.
  const byAddress = new Map(
    [...links]
      .filter(([{ addr }, link]) => (link === "tunnel" || link === "probing") && addr !== self.addr)
      .toSorted(([a], [b]) => Number(a.failedAt === null) - Number(b.failedAt === null))
      .map((entry) => [entry[0].addr, entry]),
  );
  if (tunnel === null || byAddress.size === 0) return null;
  const peers = [...byAddress.values()].flatMap(([{ addr: address, network }, link]) => {
    if (network?.tunnel === undefined) return [];
    const mtu = narrow.includes(network.tunnel.key) ? leastMtuOf(address) : tunnel.mtu;
    return [{ ...network.tunnel, address, subnet: network.subnet, isRouted: link === "tunnel", mtu }];
  });
  return { ...tunnel, ports, peers };
}

function containerOf(
  { registry }: ClusterView,
  { self, subnet, ownPorts }: NetworkFacts,
  uuid: string,
  attachment: Attachments[string],
): PlannedContainer {
  const instance = registry.instances.get(uuid);
  const users =
    instance === undefined
      ? []
      : [...usersByName(registry.instances).get(workloadNameOf(registry, instance))];
  const hosts = new Set(users.flatMap((one) => [assignedHostOf(one), one.former]));
  const callers = [...hosts].flatMap((peer) => {
    const host = peer === self.peer ? undefined : registry.members.get(peer ?? "");
    return host === undefined ? [] : subnetOfHost(host, subnet);
  });
  return {
    address: attachment.address,
    // A stopped container's ports are free for others.
    ports: instance?.wanted === "up" || ownPorts.has(uuid) ? attachment.ports : [],
    services: Object.values(attachment.services),
    hostPorts: instance === undefined ? [] : namedPortsOf(registry, instance),
    callers: sorted(callers),
  };
}

/** Returns the connections that must not outlast a change of the plan. `isLost` takes a container's address. */
export function endedFlowsOf(
  before: NetworkPlan | null,
  after: NetworkPlan,
  isLost: (address: string) => boolean,
): EndedFlows {
  const backendsIn = (plan: NetworkPlan | null): Set<string> =>
    new Set([...(plan?.services ?? []), ...(plan?.published ?? [])].flatMap(({ backends }) => backends));
  const containersIn = (plan: NetworkPlan | null): Set<string> =>
    new Set(plan?.containers.map(({ address }) => address));
  const lost = [...new Set(before?.targets).difference(new Set(after.targets))].filter(isLost);
  return {
    pending: [...backendsIn(before).difference(backendsIn(after))],
    all: [...containersIn(before).difference(containersIn(after)), ...lost],
  };
}
