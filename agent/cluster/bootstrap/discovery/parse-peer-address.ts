import { isIPv4, isIPv6 } from "node:net";

import { isMistypedAddress } from "#shared/lib/mistyped-ip-address.ts";

/** A host name or IP address, and the port of the REST API. */
export interface NodeAddress {
  readonly host: string;
  readonly port: number;
}

/**
 * Parses one entry of `cluster.nodes`: `10.0.0.1`, `10.0.0.1:9443`, `host.example`, `host.example:9443`, `fe80::1`, `[2001:db8::1]`,
 * `[2001:db8::1]:9443`. Throws an Error whose message says what is wrong.
 */
export function parseNodeAddress(text: string, defaultPort: number): NodeAddress {
  if (isIPv6(text)) return { host: text, port: defaultPort };
  const [, bracketed, plain, port] = /^(?:\[([^\]]*)\]|([^:[\]/@\s]+))(?::(\d{1,5}))?$/.exec(text) ?? [];
  const host = bracketed ?? plain;
  if (host === undefined) throw new Error("is not a valid address; use HOST or HOST:PORT");
  if (bracketed !== undefined && !isIPv6(bracketed))
    throw new Error("does not have a valid IPv6 address between the brackets");
  if (bracketed === undefined && (isMistypedAddress(host) || (/^[\d.]+$/.test(host) && !isIPv4(host)))) {
    throw new Error("is not a valid IP address; use four numbers from 0 to 255 without leading zeros");
  }
  const number = port === undefined ? defaultPort : Number(port);
  if (number < 1 || number > 65_535) throw new Error("has a port outside 1 to 65535");
  return { host, port: number };
}
