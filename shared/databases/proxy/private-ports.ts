import { scopeOf } from "#shared/lib/ip-address.ts";
import { databases, type Database } from "#shared/registry/queries/databases.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export function hasPrivatePort({ isPortPrivate, lacksPassword }: Database): boolean {
  return isPortPrivate || lacksPassword;
}

/** Returns the proxy ports and read ports that stay off a host's other networks. */
export function privatePortsOf(state: Readonly<RegistryState>): number[] {
  return databases(state).flatMap((database) => [
    ...(hasPrivatePort(database) && database.port !== null ? [database.port] : []),
    ...(database.lacksPassword && database.readPort !== null ? [database.readPort] : []),
  ]);
}

/**
 * Narrows the proxy's default addresses to the cluster address and loopback. Addresses that lack the cluster address
 * stay as they are, because the host's instances connect to the first of them.
 */
export function privateAddressesOf(listen: readonly string[], clusterAddress: string): readonly string[] {
  const wildcard = clusterAddress.includes(":") ? "::" : "0.0.0.0";
  if (!listen.includes(clusterAddress) && !listen.includes(wildcard)) return listen;
  const loopback = listen
    .map((address) => ({ "0.0.0.0": "127.0.0.1", "::": "::1" })[address] ?? address)
    .filter((address) => scopeOf(address) === "loopback");
  return [...new Set([clusterAddress, ...loopback])];
}
