import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { scopeOf } from "#shared/lib/ip-address.ts";

/** Splits `HOST:PORT`, removing the brackets around an IPv6 address. */
export function splitAddress(address: string): { readonly host: string; readonly port: string } {
  const colon = address.lastIndexOf(":");
  return { host: address.slice(0, colon).replace(/^\[(.*)\]$/, "$1"), port: address.slice(colon + 1) };
}

export function joinAddress(host: string, port: string): string {
  return `${hostInUrl(host)}:${port}`;
}

export function isLoopback(host: string): boolean {
  return host === "localhost" || scopeOf(host) === "loopback";
}
