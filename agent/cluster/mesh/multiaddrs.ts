import { type Multiaddr, multiaddr } from "@multiformats/multiaddr";
import { isIP } from "node:net";
import type { SocketAddress } from "#agent/ports/listen-address.ts";
import { isLoopback } from "#shared/lib/ip-address.ts";
import { rateLimitKeyOf } from "#shared/lib/rate-limit-key.ts";

const MESH_ADDRESS = /^\/(ip4|ip6)\/([^/]+)\/tcp\/(\d{1,5})$/;

export function listenMultiaddr({ address, port }: SocketAddress): string {
  return `/ip${isIP(address)}/${address}/tcp/${port}`;
}

/** Returns a dialable multiaddr, or null unless the address is `/ip4/…/tcp/…` or `/ip6/…/tcp/…`. */
export function dialMultiaddr(text: string, peer: string): Multiaddr | null {
  const match = MESH_ADDRESS.exec(text);
  if (match === null || isIP(match[2] ?? "") === 0) return null;
  try {
    return multiaddr(`${text}/p2p/${peer}`);
  } catch {
    return null;
  }
}

/**
 * Returns the listen addresses that other hosts can reach, omitting a wildcard's loopback addresses unless there are no
 * others. `bound` lists the configured multiaddrs, `actual` the resolved ones.
 */
export function reachableAddrs(bound: readonly string[], actual: readonly string[]): readonly string[] {
  const hosts = new Set(bound.map(hostOf));
  const all = [...new Set(actual)];
  const outside = all.filter((address) => hosts.has(hostOf(address)) || !isLoopback(hostOf(address)));
  return outside.length > 0 ? outside : all;
}

/**
 * Returns the configured hosts that failed to bind. libp2p ignores IPv6 failures if all IPv4 binds succeed, which is
 * acceptable only for the wildcard on a host without IPv6.
 */
export function notListening(bound: readonly string[], actual: readonly string[]): readonly string[] {
  const listening = new Set(actual.map(hostOf));
  const desired = bound.map((address) => hostOf(multiaddr(address).toString()));
  return desired.filter((host) => host !== "0.0.0.0" && host !== "::" && !listening.has(host));
}

export function ipv4Endpoints(actual: readonly string[]): readonly SocketAddress[] {
  return actual.flatMap((text) => {
    const [, family, address = "", port] = MESH_ADDRESS.exec(text) ?? [];
    return family === "ip4" && !isLoopback(address) ? [{ address, port: Number(port) }] : [];
  });
}

export function addressOfConnection({ remoteAddr }: { readonly remoteAddr: Multiaddr }): string | undefined {
  return /\/ip[46]\/([^/]+)/.exec(remoteAddr.toString())?.[1];
}

/** Returns the connection's source address as a rate-limit key; see `rateLimitKeyOf`. */
export function sourceOfConnection(connection: { readonly remoteAddr: Multiaddr }): string {
  return rateLimitKeyOf(addressOfConnection(connection) ?? connection.remoteAddr.toString());
}

function hostOf(address: string): string {
  return MESH_ADDRESS.exec(address)?.[2] ?? "";
}
