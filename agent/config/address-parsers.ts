import { isIP, isIPv4, isIPv6 } from "node:net";

import type { ApiListener, SocketAddress } from "#agent/ports/listen-address.ts";
import { canonicalAddress, isWildcard } from "#shared/lib/ip-address.ts";
import { isMistypedAddress } from "#shared/lib/mistyped-ip-address.ts";
import { UNIX_PATH_BYTES_MAX } from "#shared/lib/limits.ts";

export interface Network {
  readonly family: "ipv4" | "ipv6";
  readonly address: string;
  readonly prefixLength: number;
}

/** Parses `10.0.0.1:9444` or `[fe80::1]:9444`. Host names are invalid, because their addresses may change. */
export function parseSocketAddress(text: string): SocketAddress | null {
  const found = /^(?:\[([^\]]+)\]|([^:[\]]+)):(\d{1,5})$/.exec(text);
  if (found === null) return null;
  const [, inBrackets, bare, digits] = found;
  const address = inBrackets ?? bare ?? "";
  const family = inBrackets === undefined ? 4 : 6;
  const port = Number(digits);
  return isIP(address) === family && port <= 65_535 ? { address, port } : null;
}

/** Parses `NAME:PORT` or `ADDR:PORT`, for endpoints resolved at each use; null if invalid. */
export function parseHostPort(text: string): { readonly host: string; readonly port: number } | null {
  const socket = parseSocketAddress(text);
  if (socket !== null) return socket.port === 0 ? null : { host: socket.address, port: socket.port };
  // A host name must contain a letter; otherwise it is a mistyped IP address.
  const found = /^(?=[^:]*[A-Za-z])([A-Za-z0-9](?:[A-Za-z0-9._-]{0,251}[A-Za-z0-9])?):(\d{1,5})$/.exec(text);
  const [, host = "", digits = "0"] = found ?? [];
  const port = Number(digits);
  return port > 0 && port <= 65_535 && !isMistypedAddress(host) ? { host, port } : null;
}

/** Parses `https://ADDR:PORT`, `http://ADDR:PORT` or `unix:PATH`, or returns an error message. */
export function parseApiListener(text: string): ApiListener | string {
  if (text.startsWith("unix:")) {
    const path = text.slice("unix:".length);
    if (!path.startsWith("/")) return `${text} needs an absolute path, like unix:/run/muster/muster.sock`;
    if (Buffer.byteLength(path) > UNIX_PATH_BYTES_MAX) {
      return `${text} is too long for a unix socket: at most ${UNIX_PATH_BYTES_MAX} bytes`;
    }
    return { type: "unix", path };
  }
  const found = /^(https?):\/\/([^/]+)\/?$/.exec(text);
  const where = found === null ? null : parseSocketAddress(found[2] ?? "");
  if (where === null) {
    return `${text} is not a valid listener; use https://ADDR:PORT, http://ADDR:PORT or unix:PATH, where ADDR is an IP address`;
  }
  return { type: "tcp", scheme: found?.[1] === "http" ? "http" : "https", ...where };
}

/** Parses a CIDR such as `10.0.0.0/8`, or a single address; null if invalid. */
export function parseNetwork(text: string): Network | null {
  const found = /^([^/]+)(?:\/(\d{1,3}))?$/.exec(text);
  const address = found?.[1] ?? "";
  if (isIP(address) === 0) return null;
  const bits = isIPv4(address) ? 32 : 128;
  const prefixLength = found?.[2] === undefined ? bits : Number(found[2]);
  if (prefixLength > bits) return null;
  return { family: bits === 32 ? "ipv4" : "ipv6", address, prefixLength };
}

/** Whether two listeners would bind the same socket. A wildcard covers its whole address family. */
export function listenersCollide(a: SocketAddress, b: SocketAddress): boolean {
  if (a.port !== b.port || a.port === 0 || isIPv4(a.address) !== isIPv4(b.address)) return false;
  const [one, other] = [a, b].map(({ address }) => canonicalAddress(address) ?? address);
  return one === other || isWildcard(a.address) || isWildcard(b.address);
}

/**
 * Adds a `0.0.0.0` listener for each `[::]` listener, unless another setting uses that port on IPv4 (`taken`). Port 0
 * is skipped because it would yield two different ports.
 */
export function expandDualStack<T extends ApiListener | SocketAddress>(
  listen: readonly T[],
  taken: ReadonlySet<number>,
): readonly T[] {
  return listen.flatMap((at) =>
    "address" in at && isIPv6(at.address) && isWildcard(at.address) && at.port !== 0 && !taken.has(at.port)
      ? [at, { ...at, address: "0.0.0.0" }]
      : [at],
  );
}
