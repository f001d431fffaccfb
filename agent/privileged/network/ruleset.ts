import type { NetworkPlan } from "#agent/ports/privileged.ts";
import { UNIT_USERS, userOf } from "#agent/privileged/unit-users.ts";
import * as text from "./literals.ts";
import { MARKS, type NetworkNames } from "./names.ts";
import { VOLUME_USER } from "#agent/privileged/volumes/commands.ts";

// The host's nftables table. An `accept` ends only its own chain, so the host's firewall still applies.

type Chains = Readonly<Record<string, readonly string[]>>;

const SYN = "tcp flags & (syn | ack | rst | fin) == syn";
const DNS = "meta l4proto { tcp, udp } th dport 53";
const KNOWN = "ct state established,related accept";
const CHECKED = `meta mark set meta mark | ${MARKS.checked}`;
/** The devices of all agents on this machine, each of which filters its own containers. */
const OURS = '"muster*"';

/** Returns the nft(8) script that replaces the table in one transaction. */
export function rulesetOf(plan: NetworkPlan, names: NetworkNames): string {
  const chains = {
    ...filterChains(plan, names),
    ...serviceChains(plan, names),
    ...entranceChains(plan),
    ...programChains(plan),
  };
  return (
    tableOf(`inet ${names.table}`, setsOf(plan, names), chains) +
    tableOf(`ip ${names.table}`, [], reflectingChains(plan, names))
  );
}

function tableOf(name: string, sets: readonly string[], chains: Chains): string {
  const rules = Object.entries(chains).map(
    ([chain, lines]) => `chain ${chain} {\n\t${lines.join("\n\t")}\n}`,
  );
  return [`add table ${name}`, `delete table ${name}`, `table ${name} {`, ...sets, ...rules, "}\n"].join(
    "\n",
  );
}

/** Whether the host passes packets to containers, its own or other hosts'. */
export const isForwarding = ({ containers, published }: NetworkPlan): boolean =>
  containers.length + published.length > 0;

function setsOf(plan: NetworkPlan, names: NetworkNames): readonly string[] {
  const { containers, published } = plan;
  const set = (name: string, type: string, elements: readonly string[], flags = ""): string => {
    const content = elements.length === 0 ? "" : ` elements = { ${[...new Set(elements)].join(", ")} };`;
    return `${type.includes(":") ? "map" : "set"} ${name} { type ${type};${flags}${content} }`;
  };
  const ranges = (name: string, type: string, elements: readonly string[]): string =>
    set(name, type, elements, " flags interval; auto-merge;");
  const byFamily = (name: string, networks: readonly string[]): string[] => [
    ranges(
      `${name}4`,
      "ipv4_addr",
      networks.map(text.network).filter((one) => !text.isIpv6(one)),
    ),
    ranges(`${name}6`, "ipv6_addr", networks.filter(text.isIpv6)),
  ];
  const perContainer = (elementsOf: (one: (typeof containers)[number], own: string) => readonly string[]) =>
    containers.flatMap((one) => elementsOf(one, text.ipv4(one.address)));
  const forwarded = (isPrivate: boolean): string[] =>
    perContainer(({ ports }, own) =>
      ports
        .filter((one) => one.isPrivate === isPrivate)
        .map(({ port, to }) => `${text.port(port)} : ${own} . ${text.port(to)}`),
    );
  const open = published.filter(({ isLoopback }) => !isLoopback);
  const own = new Set(containers.map(({ address }) => address));
  return [
    ...byFamily("hosts", plan.hosts),
    ...byFamily("admitted", plan.admitted),
    set(
      "guests",
      "ether_addr . inet_service",
      plan.guests.map(({ mac, port }) => `${text.mac(mac)} . ${text.port(port)}`),
    ),
    set(
      "containers",
      "ifname . ipv4_addr",
      perContainer((_, one) => [`"${names.container}${text.numberIn(plan.subnet, one)}" . ${one}`]),
    ),
    ranges("overlay", "ipv4_addr", [plan.serviceBlock, ...plan.subnets].map(text.block)),
    ranges("private_ports", "inet_service", plan.privatePorts.map(text.unprivilegedRange)),
    ranges("direct_ports", "inet_service", plan.directPorts.map(text.range)),
    ranges("application_ports", "inet_service", plan.applicationPorts.map(text.range)),
    set("public_ports", "inet_proto . inet_service", [
      ...plan.publicPorts.map((port) => `tcp . ${text.port(port)}`),
      ...open.map(({ protocol, port }) => `${text.protocol(protocol)} . ${text.port(port)}`),
    ]),
    set(
      "fixed_ports",
      "ipv4_addr . inet_service",
      plan.fixedPorts.map(({ address, port }) => `${text.ipv4(address)} . ${text.port(port)}`),
    ),
    set(
      "uses",
      "ipv4_addr . ipv4_addr",
      perContainer(({ services }, from) => services.map((to) => `${from} . ${text.ipv4(to)}`)),
    ),
    set(
      "host_ports",
      "ipv4_addr . inet_service",
      perContainer(({ hostPorts }, from) => hostPorts.map((to) => `${from} . ${text.port(to)}`)),
    ),
    set(
      "callers",
      "ipv4_addr . ipv4_addr",
      perContainer(({ callers }, to) => callers.map((from) => `${text.block(from)} . ${to}`)),
      " flags interval;",
    ),
    set(
      "hairpin",
      "ipv4_addr . ipv4_addr",
      perContainer((_, one) => [`${one} . ${one}`]),
    ),
    set(
      "published_backends",
      "ipv4_addr . inet_proto . inet_service",
      published.flatMap(({ protocol, to, backends }) =>
        backends
          .filter((one) => own.has(one))
          .map((one) => `${one} . ${text.protocol(protocol)} . ${text.port(to)}`),
      ),
    ),
    set(
      "program_ports",
      "uid . inet_service",
      plan.programs.flatMap(({ uuid, ports }) =>
        ports.map((port) => `${userOf(`instance-${uuid}`)} . ${text.port(port)}`),
      ),
    ),
    set("private_forwards", "inet_service : ipv4_addr . inet_service", forwarded(true)),
    set("public_forwards", "inet_service : ipv4_addr . inet_service", forwarded(false)),
  ];
}

function filterChains({ subnet, serviceBlock }: NetworkPlan, names: NetworkNames): Chains {
  const [containers, tunnel] = [`"${names.container}*"`, `"${names.tunnel}"`];
  const isNamed = "ct original ip saddr . ct original ip daddr @uses accept";
  return {
    // A container has raw sockets, and a forged packet must not even touch a tracked connection.
    forged: [
      "type filter hook prerouting priority raw",
      // `route_localnet` would otherwise open the host's loopback.
      `ip daddr 127.0.0.0/8 iifname "${names.prefix}*" drop`,
      "iifname . ip saddr @containers accept",
      `iifname ${containers} drop`,
      `iifname != ${OURS} iifname != "lo" ip daddr { ${text.block(subnet)}, ${text.block(serviceBlock)} } drop`,
    ],
    arriving: [
      "type filter hook prerouting priority mangle",
      `iifname ${tunnel} ct mark set ct mark | ${MARKS.tunnel}`,
      `ct mark & ${MARKS.tunnel} != 0 ct direction reply iifname ${OURS} meta mark set meta mark | ${MARKS.tunnel}`,
    ],
    input: [
      "type filter hook input priority filter",
      `iifname ${containers} ${CHECKED} goto container_to_host`,
      `${SYN} ${CHECKED} tcp dport @private_ports goto admit`,
    ],
    admit: [
      'iifname "lo" accept',
      `iifname ${OURS} accept`,
      "ip saddr @admitted4 accept",
      "ip6 saddr @admitted6 accept",
      "ether saddr . tcp dport @guests accept",
      "tcp dport @direct_ports ip saddr @hosts4 accept",
      "tcp dport @direct_ports ip6 saddr @hosts6 accept",
      "counter drop",
    ],
    container_to_host: [
      KNOWN,
      isNamed,
      "ip saddr . tcp dport @host_ports accept",
      "meta l4proto . th dport @public_ports accept",
      "ip daddr . tcp dport @fixed_ports accept",
      `${DNS} accept`,
      "icmp type echo-request accept",
      "counter drop",
    ],
    forward: [
      "type filter hook forward priority filter",
      `iifname != "${names.prefix}*" oifname != "${names.prefix}*" accept`,
      CHECKED,
      "tcp flags syn tcp option maxseg size set rt mtu",
      KNOWN,
      "ct state invalid drop",
      `iifname ${containers} goto from_container`,
      "ct status dnat accept",
      `iifname ${OURS} oifname ${containers} goto to_container`,
      "counter drop",
    ],
    from_container: [
      isNamed,
      "ct original ip daddr @overlay counter drop",
      `${DNS} accept`,
      "ip daddr 169.254.0.0/16 counter drop",
      "ct original ip daddr != @hosts4 accept",
      "meta l4proto { tcp, udp } meta l4proto . ct original proto-dst @public_ports accept",
      "meta l4proto tcp ct original ip daddr . ct original proto-dst @fixed_ports accept",
      "icmp type echo-request accept",
      "counter drop",
    ],
    to_container: [
      "ip daddr . meta l4proto . th dport @published_backends accept",
      "ip saddr . ip daddr @callers accept",
      "counter drop",
    ],
  };
}

/** Returns the rule that sends new connections to the backends in turn, or none if there is no backend. */
function balancing(match: string, backends: readonly string[], port?: number): readonly string[] {
  if (backends.length === 0) return [];
  const slots = backends.map((one, slot) => `${slot} : ${text.ipv4(one)}`).join(", ");
  const target = `numgen inc mod ${backends.length} map { ${slots} }`;
  return [`${match} dnat ip to ${target}${port === undefined ? "" : ` : ${text.port(port)}`}`];
}

/** Returns the rule that picks a chain by a key, or none if there is no chain. */
function dispatching(
  key: string,
  chains: readonly (readonly [value: string, chain: string])[],
): readonly string[] {
  const verdicts = chains.map(([value, chain]) => `${value} : jump ${chain}`);
  return chains.length === 0 ? [] : [`${key} vmap { ${verdicts.join(", ")} }`];
}

function serviceChains({ services, subnet, resolver }: NetworkPlan, names: NetworkNames): Chains {
  const [containers, gateway] = [`"${names.container}*"`, text.gatewayOf(subnet)];
  const chainOf = (address: string): string => `service_${text.ipv4(address).replaceAll(".", "_")}`;
  const perService = services.map(({ address, proxy, backends, isAwaited }) => {
    const ports = proxy?.ports
      ? `tcp dport { ${proxy.ports.map((one) => text.port(one)).join(", ")} }`
      : "meta l4proto tcp";
    const proxied = proxy ? [`${ports} dnat ip to ${text.ipv4(proxy.address)}:${text.port(proxy.port)}`] : [];
    const rules = [
      ...proxied,
      ...balancing("meta nfproto ipv4", backends),
      // A dropped SYN leaves no tracked connection, so its retransmission is translated by the rules of that time.
      ...(isAwaited === true ? ["meta l4proto tcp drop"] : []),
      `ip protocol icmp dnat ip to ${gateway}`,
    ];
    return [chainOf(address), rules] as const;
  });
  const toResolver = resolver === null ? [] : [text.ipv4(resolver)];
  return {
    ...Object.fromEntries(perService),
    services: [
      "type nat hook prerouting priority dstnat - 10",
      `iifname != ${containers} accept`,
      ...dispatching(
        "ip saddr . ip daddr @uses ip daddr",
        services.map(({ address }) => [address, chainOf(address)]),
      ),
      ...toResolver.map((one) => `ip daddr ${gateway} ${DNS} dnat ip to ${one}`),
    ],
    resolving: [
      "type nat hook input priority 91",
      // A name server on loopback serves only clients on loopback.
      ...toResolver.map((one) => `iifname ${containers} ip daddr ${one} ${DNS} snat ip to 127.0.0.1`),
    ],
    masquerading: [
      "type nat hook postrouting priority srcnat - 10",
      `oifname ${containers} ip saddr 127.0.0.0/8 snat ip to ${gateway}`,
      `oifname ${containers} ip saddr . ip daddr @hairpin snat ip to ${gateway}`,
      // The other host accepts only this host's own addresses from the tunnel.
      `oifname "${names.tunnel}" ct status dnat ip saddr != ${text.block(subnet)} snat ip to ${gateway}`,
      `ip saddr ${text.block(subnet)} oifname != ${OURS} oifname != "lo" masquerade`,
    ],
  };
}

const keyOf = ({ protocol, port }: NetworkPlan["published"][number]): string =>
  `${text.protocol(protocol)} . ${text.port(port)}`;

/** Containers' ports are IPv4, so an IPv6 cluster address has none. */
const atClusterAddress = ({ address }: NetworkPlan): string[] =>
  text.isIpv6(text.address(address)) ? [] : [`ip daddr ${address}`];

/** Translates the ports of the host that lead to containers, for all clients but those of `reflectingChains`. */
function entranceChains(plan: NetworkPlan): Chains {
  const chainOf = (one: NetworkPlan["published"][number]): string =>
    `published_${keyOf(one).replace(" . ", "_")}`;
  const perPort = plan.published.map(
    (one) => [chainOf(one), balancing(`meta l4proto ${one.protocol}`, one.backends, one.to)] as const,
  );
  const ports = (isLoopback: boolean) =>
    plan.published
      .filter((one) => one.isLoopback === isLoopback)
      .map((one) => [keyOf(one), chainOf(one)] as const);
  return {
    ...Object.fromEntries(perPort),
    ports: [
      ...atClusterAddress(plan).map((at) => `${at} dnat ip to tcp dport map @private_forwards`),
      "meta nfproto ipv4 dnat ip to tcp dport map @public_forwards",
      ...dispatching("meta nfproto ipv4 meta l4proto . th dport", ports(false)),
    ],
    entering: [
      "type nat hook prerouting priority dstnat - 9",
      `iifname ${OURS} fib daddr type local jump ports`,
    ],
    local: [
      "type nat hook output priority -110",
      ...dispatching("ip daddr 127.0.0.0/8 meta l4proto . th dport", ports(true)),
      "fib daddr type local jump ports",
    ],
  };
}

/**
 * Plain NAT would bypass the host's firewall, as Docker's does. So a connection from outside is not translated at once.
 * Its first packet passes the input rules as for any listening port, and is then sent through the reflector. Arriving
 * from there, it is translated, and the connection's later packets follow it. `dup` needs a table of the family `ip`.
 */
function reflectingChains(plan: NetworkPlan, { reflector }: NetworkNames): Chains {
  if (!isForwarding(plan)) return {};
  const forwarded = (isPrivate: boolean): string[] =>
    plan.containers
      .flatMap(({ ports }) => ports.filter((one) => one.isPrivate === isPrivate))
      .map(({ port }) => `tcp . ${text.port(port)}`);
  const served = plan.published.filter(({ isLoopback, backends }) => !isLoopback && backends.length > 0);
  const reflecting = (match: string, ports: readonly string[]): string[] =>
    ports.length === 0 ? [] : [`${match} meta l4proto . th dport { ${ports.join(", ")} } goto reflect`];
  return {
    admitted: [
      // The kernel runs a NAT chain after the filters, and only for a connection's first packet.
      "type nat hook input priority 90",
      // Only a SYN counts, because a stateless firewall passes all other packets.
      "tcp flags & (syn | ack | rst | fin) != syn accept",
      ...atClusterAddress(plan).flatMap((at) => reflecting(at, forwarded(true))),
      ...reflecting("fib daddr type local", [...forwarded(false), ...served.map(keyOf)]),
    ],
    // A program of the host keeps a port on which it listens.
    reflect: [
      "socket wildcard <= 1 accept",
      `dup to ${text.gatewayOf(plan.subnet)} device "${reflector.out}" drop`,
    ],
  };
}

/** Matches a new connection of a workload's unit. The load balancer calls all applications, and volumes call their replicas. */
const FROM_PROGRAM = `meta skuid ${UNIT_USERS.first}-${UNIT_USERS.last} meta skuid != ${userOf("balancer-host")} meta skuid != ${VOLUME_USER} ct state new`;

/** The rule for programs in the guard of reconciler.sh. */
export const PROGRAM_GUARD = `${FROM_PROGRAM} meta mark & ${MARKS.checked} == 0 drop`;

function programChains({ permits }: NetworkPlan): Chains {
  return {
    output: ["type filter hook output priority -120", `${FROM_PROGRAM} ${CHECKED} goto from_program`],
    from_program: [
      `${DNS} ip daddr != @overlay accept`,
      "ip daddr 169.254.0.0/16 counter drop",
      "ip6 daddr fe80::/10 counter drop",
      "ip daddr @overlay counter drop",
      "tcp dport != @application_ports accept",
      "meta l4proto != tcp accept",
      "meta skuid . tcp dport @program_ports accept",
      ...permits.map(
        ({ uuid, host, port }) =>
          `meta skuid ${userOf(`instance-${uuid}`)} ${text.isIpv6(text.address(host)) ? "ip6" : "ip"} daddr ${host} tcp dport ${text.port(port)} accept`,
      ),
      "fib daddr type local counter drop",
      "ip daddr @hosts4 counter drop",
      "ip6 daddr @hosts6 counter drop",
    ],
  };
}
