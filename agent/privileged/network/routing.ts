import type { NetworkPlan, Tunnel } from "#agent/ports/privileged.ts";
import * as text from "./literals.ts";
import { MARKS, type NetworkNames } from "./names.ts";

// The host's WireGuard peers, routes and routing rules.
//
// Replicas and instances keep their hosts' cluster addresses. A rule sends the packets of their ports to a table that
// leads into the tunnel, so a connection moves there without being closed, and nothing has to restart.

const KEEPALIVE_S = 25;
/** The rules come before those of VPNs such as Tailscale, which start at 5210. */
const PRIORITIES = { reply: 4898, forwarded: 4899, agent: 4900, tunnel: 4901, after: 4902 };
/** systemd-networkd deletes the routes and rules that it has not made, unless they claim to be the kernel's. */
const KEPT = "protocol kernel";

/** Returns the file for `wg syncconf`. */
export function wireguardConfigOf({ port, peers }: Tunnel, privateKey: string): string {
  const sections = peers.map(({ key, address, port, subnet }) => {
    const host = text.address(address);
    return [
      "[Peer]",
      `PublicKey = ${text.key(key)}`,
      `Endpoint = ${text.isIpv6(host) ? `[${host}]` : host}:${text.port(port)}`,
      `AllowedIPs = ${host}, ${text.block(subnet)}`,
      // Both sides then start handshakes, so one gets through although the other's clock has gone back.
      `PersistentKeepalive = ${KEEPALIVE_S}`,
    ];
  });
  const own = [
    "[Interface]",
    `PrivateKey = ${text.key(privateKey)}`,
    `ListenPort = ${text.port(port, 1024)}`,
  ];
  return `${[own, ...sections].flat().join("\n")}\n`;
}

/** Returns lines such as `-4 route DESTINATION …`, which reconciler.sh adds, and deletes once a plan lacks them. */
export function routesOf(plan: NetworkPlan, names: NetworkNames): readonly string[] {
  const { subnet, subnets, serviceBlock, tunnel } = plan;
  // Without a better route, a packet must not leave through the default one.
  const deadEnds = [...new Set([serviceBlock, subnet, ...subnets])].map(
    (block) => `-4 route unreachable ${text.block(block)} metric 100 ${KEPT}`,
  );
  return [...deadEnds, ...(tunnel === null ? [] : tunnelRoutesOf(plan, tunnel, names.tunnel))];
}

function tunnelRoutesOf({ address, subnet }: NetworkPlan, tunnel: Tunnel, device: string): readonly string[] {
  const [own, gateway, table] = [text.address(address), text.gatewayOf(subnet), text.port(tunnel.port, 1024)];
  const family = text.isIpv6(own) ? "-6" : "-4";
  const routes = tunnel.peers.flatMap((peer) => {
    const path = `dev ${device} mtu ${text.mtu(peer.mtu)} ${KEPT}`;
    const toHost = [
      `${family} route ${text.address(peer.address)} ${path} src ${own} metric 50 table ${table}`,
      // If the device is gone, nothing is sent in clear text.
      `${family} route unreachable ${peer.address} metric 100 table ${table} ${KEPT}`,
    ];
    return [
      `-4 route ${text.block(peer.subnet)} ${path} src ${gateway}`,
      // Probes go to the peer's gateway, and try the device's whole MTU.
      `-4 route ${text.gatewayOf(peer.subnet)} dev ${device} src ${gateway} ${KEPT}`,
      ...(peer.isRouted ? toHost : []),
    ];
  });
  const byPort = (priority: number, ports: readonly string[], action: string): string[] =>
    ports.flatMap((one) =>
      ["sport", "dport"].map((end) => `priority ${priority} ipproto tcp ${end} ${one} ${action}`),
    );
  const rules = [
    `priority ${PRIORITIES.after} nop`,
    `priority ${PRIORITIES.reply} fwmark ${MARKS.tunnel}/${MARKS.tunnel} table ${table}`,
    // Only the host's own packets are routed by their ports.
    `priority ${PRIORITIES.forwarded} not iif lo goto ${PRIORITIES.after}`,
    ...byPort(
      PRIORITIES.agent,
      tunnel.agentPorts.map((one) => text.port(one)),
      `goto ${PRIORITIES.after}`,
    ),
    ...byPort(PRIORITIES.tunnel, tunnel.ports.map(text.range), `table ${table}`),
  ];
  return [...routes, ...rules.map((rule) => `${family} rule ${rule} ${KEPT}`)];
}
