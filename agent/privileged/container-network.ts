import type { ContainerNetwork } from "#agent/ports/privileged.ts";

// The addresses and the NAT rules of a container's own network. container-network.sh creates it.

export const NAMES_MAX = 250;
/** Follows the gateway. A name's address means something else in each container. */
const addressOfName = (index: number): string => `169.254.64.${index + 2}`;

/** Returns the lines for /etc/hosts. */
export function nameEntriesOf({ names }: ContainerNetwork): readonly string[] {
  return names.map(({ name }, index) => `${addressOfName(index)} ${name}`);
}

/** Returns the ports that the host must reserve, each as ADDRESS:PORT. */
export function reservedPortsOf({ ports }: ContainerNetwork): readonly string[] {
  return ports.map(({ address, port }) => `${address ?? "0.0.0.0"}:${port}`);
}

/**
 * Returns the chains of the container's nftables table. They use the variables `veth`, `address`, `gateway` and
 * `resolver`.
 *
 * Plain NAT would bypass the host's firewall, as Docker's does. So a connection from outside is not translated at once.
 * Its first packet passes the input rules as for any listening port, and `admitted` then sends it to the container's
 * network, which routes it straight back. Arriving from there, it is translated, and the connection's later packets
 * follow it.
 */
export function natChainsOf({ ports, names }: ContainerNetwork): string {
  const forwarded = ports.map(({ address, port, to }) => ({
    match: `tcp dport ${port} ${address === null ? "fib daddr type local" : `ip daddr ${address}`}`,
    to,
  }));
  const toContainer = forwarded.map(({ match, to }) => `${match} dnat to $address:${to}`);
  const toNames = names.map(({ port, to }, index) => {
    const ports = port === null ? "meta l4proto tcp" : `tcp dport ${port}`;
    return `ip daddr ${addressOfName(index)} ${ports} dnat to ${to.address}:${to.port}`;
  });
  const chains = {
    arriving: [
      "type nat hook prerouting priority -110",
      "ip daddr $address drop",
      "iifname $veth jump leaving",
    ],
    leaving: [
      // `route_localnet` would otherwise open the host's loopback to the container.
      "ip daddr 127.0.0.0/8 drop",
      "ip daddr $gateway meta l4proto { tcp, udp } th dport 53 dnat to $resolver",
      ...toNames,
      ...toContainer,
    ],
    admitted: [
      // The kernel runs a NAT chain after the filters, and only for a connection's first packet.
      "type nat hook input priority 90",
      // Only a SYN counts, because a stateless firewall passes all other packets.
      ...forwarded.map(
        ({ match }) =>
          `${match} tcp flags & (syn | ack | rst | fin) == syn dup to $address device $veth drop`,
      ),
      // A name server on loopback serves only clients on loopback.
      "iifname $veth ip daddr $resolver th dport 53 snat to 127.0.0.1",
    ],
    local: ["type nat hook output priority -110", ...toContainer],
    masquerading: [
      "type nat hook postrouting priority 90",
      "oifname $veth ip saddr { 127.0.0.0/8, $address } snat to $gateway",
      'ip saddr $address oifname != "musterveth*" masquerade',
    ],
  };
  return Object.entries(chains)
    .map(([name, rules]) => `chain ${name} {\n${rules.join("\n")}\n}`)
    .join("\n");
}
