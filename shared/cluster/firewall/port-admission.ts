import { Type, type Static } from "typebox";

import { freePorts, NODE_PORTS } from "#shared/databases/plans/port-allocation.ts";
import { privatePortsOf } from "#shared/databases/proxy/private-ports.ts";
import { balancerOf } from "#shared/scaling-groups/health-check.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { INSTANCE_PORTS, requestedPortOf } from "#shared/instances/fixed-ports.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { canonicalAddress, familyOf, scopeOf } from "#shared/lib/ip-address.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { instancesOn } from "#shared/registry/queries/host-load.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { databases } from "#shared/registry/queries/databases.ts";
import { claimedNodePorts } from "#shared/registry/queries/database-claims.ts";

// Which TCP ports of a host the setting `workload_ports_from` guards, and whom it admits to them.

type State = Readonly<RegistryState>;

/**
 * How many unused replica ports are guarded, so that a rule precedes its replica. The rest of their range stays open,
 * because other programs use it, such as an SSH server on 22222.
 */
const SPARE_REPLICA_PORTS = 100;

/** An inclusive range of ports. */
type PortRange = readonly [first: number, last: number];

/** What the cluster contributes to a host's rules. The host stores it, since it knows less just after a start. */
export const Admission = Type.Object({
  /** The addresses from which each other member may connect. */
  members: Type.Record(Type.String(), Type.Array(Type.String())),
  /** The fixed addresses of the cluster's VMs and containers. */
  guests: Type.Array(Type.String()),
  ports: Type.Array(Type.Tuple([Type.Integer(), Type.Integer()])),
});
export type Admission = Static<typeof Admission>;

export interface AdmissionContext {
  readonly self: MemberId;
  /** The ports of the agent's own listeners, such as the API's. */
  readonly ownPorts: readonly number[];
  /** False if the host's `database.port_listen` publishes all proxy ports. */
  readonly hasPrivatePorts: boolean;
  /** Whether the registry has caught up since the agent started. Until then it may lack members and workloads. */
  readonly isCurrent: boolean;
  readonly before: Admission | null;
}

export function admissionOf({ registry, membership }: ClusterView, context: AdmissionContext): Admission {
  const { self, ownPorts, isCurrent, before } = context;
  const kept = isCurrent ? null : before;
  const members = { ...kept?.members };
  for (const { peer, addr, external_addrs: external, mesh_addrs: mesh } of registry.members.values()) {
    if (peer === self) continue;
    // A connection comes from whichever address the member's routes choose, such as its NIC's primary one.
    const reported = membership.view(peer).report?.facts.static.addresses.map(({ address }) => address);
    const former = reported === undefined ? (before?.members[peer] ?? []) : [];
    const listening = mesh.map((multiaddr) => multiaddr.split("/")[2] ?? "");
    members[peer] = sourcesAmong([addr, ...external, ...listening, ...(reported ?? []), ...former]);
  }
  const guests = [...registry.instances.values()].flatMap(({ kind, nics }) =>
    INSTANCE_KINDS[kind].isGuest ? nics.flatMap(({ ip }) => ip ?? []) : [],
  );
  const ports = new Set(kept === null ? guardedPortsOf(registry, context) : kept.ports.flatMap(portsIn));
  for (const port of ownPorts) ports.delete(port);
  return { members, guests: kept?.guests ?? sourcesAmong(guests), ports: rangesOf(ports) };
}

/** Returns the addresses and networks that may connect, sorted. */
export function sourcesOf({ members, guests }: Admission, networks: readonly string[]): string[] {
  return [...new Set([...Object.values(members).flat(), ...guests, ...networks])].toSorted();
}

/** Returns the ports that muster chooses for workloads, without those that a user has published on this host. */
export function guardedPortsOf(
  registry: State,
  { self, hasPrivatePorts }: Pick<AdmissionContext, "self" | "hasPrivatePorts">,
): ReadonlySet<number> {
  const replicas = new Set(replicaPortsOf(registry));
  const ports = new Set([
    ...portsIn([INSTANCE_PORTS.first, INSTANCE_PORTS.last]),
    ...replicas,
    ...freePorts(replicas, NODE_PORTS).take(SPARE_REPLICA_PORTS),
  ]);
  const published = [
    ...instancesOn(registry, self).instances.map((one) => requestedPortOf(one)),
    ...registry.scalingGroups.values().map((group) => balancerOf(registry, group)?.port),
    ...databases(registry).flatMap(({ port, readPort }) => [port, readPort]),
  ];
  for (const port of published) ports.delete(port ?? 0);
  if (hasPrivatePorts) for (const port of privatePortsOf(registry)) ports.add(port);
  return ports;
}

export function replicaPortsOf(registry: State): number[] {
  return [...claimedNodePorts(registry)].filter(
    (port) => port >= NODE_PORTS.first && port <= NODE_PORTS.last,
  );
}

/** Whether a socket that listens on this address can be reached at one of a host's public addresses. */
export function isPublicListener(address: string, hostAddresses: readonly string[]): boolean {
  const reached = hostAddresses.filter(
    (one) => one === address || address === "::" || (address === "0.0.0.0" && familyOf(one) === "ipv4"),
  );
  return reached.some((one) => scopeOf(one) === "public");
}

function sourcesAmong(texts: readonly string[]): string[] {
  const addresses = [...new Set(texts)].flatMap((text) => canonicalAddress(text.replace(/%.*/, "")) ?? []);
  return [...new Set(addresses)].filter((address) => scopeOf(address) !== "loopback").toSorted();
}

function portsIn([first, last]: PortRange): number[] {
  return Array.from({ length: last - first + 1 }, (_, offset) => first + offset);
}

function rangesOf(ports: ReadonlySet<number>): Admission["ports"] {
  const ranges: Admission["ports"] = [];
  for (const port of Uint16Array.from(ports).toSorted()) {
    const last = ranges.at(-1);
    if (last?.[1] === port - 1) last[1] = port;
    else ranges.push([port, port]);
  }
  return ranges;
}
