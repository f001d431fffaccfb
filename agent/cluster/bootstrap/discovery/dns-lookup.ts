import { isIP } from "node:net";
import { lookup } from "node:dns/promises";

import { raceAbort } from "#agent/lib/timeouts.ts";
import { parseNodeAddress } from "./parse-peer-address.ts";

const ADDRESSES_PER_NAME_MAX = 16;
const DNS_TIMEOUT_MS = 5000;

/** Resolves a host name to all its IP addresses. */
export type LookUp = (host: string, signal: AbortSignal) => Promise<readonly string[]>;

export interface AgentEndpoint {
  /** The agent's address as shown to users, e.g. `all.example` or `all.example (10.0.0.1)`. */
  readonly where: string;
  /** The agent's address as given in the bootstrap request. */
  readonly address: string;
  /** The resolved IP address to use. Absent if `address` is an IP address or resolves to only one. */
  readonly ip?: string;
}

export const lookUp: LookUp = async (host, signal) => {
  const combinedSignal = AbortSignal.any([signal, AbortSignal.timeout(DNS_TIMEOUT_MS)]);
  const found = await raceAbort(lookup(host, { all: true }), combinedSignal);
  return [...new Set(found.map(({ address }) => address))];
};

/**
 * Expands one entry of `cluster.nodes` into endpoints. Never rejects: an unresolvable entry is returned as is, and the
 * error surfaces when connecting.
 */
export async function resolveEndpoints(
  address: string,
  resolve: LookUp,
  signal: AbortSignal,
): Promise<readonly AgentEndpoint[]> {
  const alone = [{ where: address, address }];
  try {
    const { host } = parseNodeAddress(address, 1);
    if (isIP(host) !== 0) return alone;
    const found = await resolve(host, signal);
    if (found.length < 2) return alone;
    return found.slice(0, ADDRESSES_PER_NAME_MAX).map((ip) => ({ where: `${address} (${ip})`, address, ip }));
  } catch {
    return alone;
  }
}
