// What one host's kernel must do for the workloads' network. shared/cluster/network/host-plan.ts decides it, and
// agent/privileged/network/ carries it out. Addresses of containers and services are IPv4.

/** An inclusive range of ports. */
export type PortRange = readonly [first: number, last: number];
export type Protocol = "tcp" | "udp";

export interface TunnelPeer {
  /** The peer's WireGuard public key, in base64. */
  readonly key: string;
  /** The peer's cluster address, which is also its endpoint. */
  readonly address: string;
  readonly port: number;
  readonly subnet: string;
  /** Whether connections to the tunneled ports of `address` use the tunnel. The subnet always does. */
  readonly isRouted: boolean;
  readonly mtu: number;
}

export interface Tunnel {
  readonly port: number;
  readonly mtu: number;
  /** The TCP ports that the hosts' cluster addresses reach through the tunnel. */
  readonly ports: readonly PortRange[];
  /** The agents' TCP ports, which stay outside the tunnel whatever port their clients have. */
  readonly agentPorts: readonly number[];
  readonly peers: readonly TunnelPeer[];
}

/** A TCP port of the host that leads `to` a container's. A private one is only at the host's cluster address. */
interface ForwardedPort {
  readonly port: number;
  readonly to: number;
  readonly isPrivate: boolean;
}

export interface PlannedContainer {
  readonly address: string;
  readonly ports: readonly ForwardedPort[];
  /** The virtual addresses that the container may call. */
  readonly services: readonly string[];
  /** The host's TCP ports that the container's variables name. */
  readonly hostPorts: readonly number[];
  /** The subnets of the other hosts whose containers name this one. */
  readonly callers: readonly string[];
}

export interface PlannedService {
  /** The service's virtual address. */
  readonly address: string;
  /** The TCP ports that go to a listener of this host, its load balancer or database proxy. Null `ports` means all. */
  readonly proxy: {
    readonly ports: readonly number[] | null;
    readonly address: string;
    readonly port: number;
  } | null;
  /** The containers that get everything else. */
  readonly backends: readonly string[];
  /** Set while a container is expected soon. Other SYNs are then dropped instead of refused, so clients repeat them. */
  readonly isAwaited?: true;
}

export interface PlannedPublication {
  readonly protocol: Protocol;
  readonly port: number;
  readonly to: number;
  readonly isLoopback: boolean;
  readonly backends: readonly string[];
}

export interface NetworkPlan {
  /** The host's cluster address. */
  readonly address: string;
  /** The subnet of the host's containers. Its first address is the host's, and their gateway. */
  readonly subnet: string;
  /** The block of virtual addresses. */
  readonly serviceBlock: string;
  /** The subnets of all hosts. */
  readonly subnets: readonly string[];
  /** The addresses of all hosts. */
  readonly hosts: readonly string[];
  readonly tunnel: Tunnel | null;
  /** The TCP ports that only the host itself, the tunnel and `admitted` reach. */
  readonly privatePorts: readonly PortRange[];
  /** Addresses and networks. */
  readonly admitted: readonly string[];
  /** The ports named by the guests on bridges that obtain their own IP address, and so are known only by their MAC. */
  readonly guests: readonly { readonly mac: string; readonly port: number }[];
  /** The private ports that all `hosts` also reach outside the tunnel. */
  readonly directPorts: readonly PortRange[];
  /** The TCP ports that users have opened on all hosts, other than by `published`, and on single ones. */
  readonly publicPorts: readonly number[];
  readonly fixedPorts: readonly { readonly address: string; readonly port: number }[];
  /** The host's name server, if that is on its loopback. */
  readonly resolver: string | null;
  readonly containers: readonly PlannedContainer[];
  readonly services: readonly PlannedService[];
  readonly published: readonly PlannedPublication[];
  /** The containers that names and published ports lead to, with those that only keep their open connections. */
  readonly targets: readonly string[];
  /** The hosts' TCP ports that lead to applications. A program reaches only those that `programs` lists for it. */
  readonly applicationPorts: readonly PortRange[];
  readonly programs: readonly { readonly uuid: string; readonly ports: readonly number[] }[];
  readonly permits: readonly Permit[];
}

/** Where a VM is about to send its disks. */
export interface Permit {
  readonly uuid: string;
  readonly host: string;
  readonly port: number;
}

/** The tracked connections that a new plan ends, by the container's address. */
export interface EndedFlows {
  /** Containers that no longer take new calls. A UDP flow or a repeated SYN would otherwise keep going to them. */
  readonly pending: readonly string[];
  /** Containers that are gone. */
  readonly all: readonly string[];
}
