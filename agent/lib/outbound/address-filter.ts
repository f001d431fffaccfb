import { BlockList, isIPv4 } from "node:net";

export interface Network {
  readonly family: "ipv4" | "ipv6";
  readonly address: string;
  readonly prefixLength: number;
}

/**
 * Ranges blocked for outbound requests: loopback, link-local and other special-purpose addresses (RFC 6890), IPv6
 * ranges that embed IPv4, and cloud metadata endpoints.
 */
const BLOCKED_RANGES: readonly (readonly [address: string, prefixLength: number])[] = [
  ["0.0.0.0", 8],
  ["127.0.0.0", 8],
  ["169.254.0.0", 16],
  ["192.0.0.0", 24],
  ["224.0.0.0", 3],
  ["100.100.100.200", 32],
  ["168.63.129.16", 32],
  ["::", 96],
  ["64:ff9b::", 96],
  ["64:ff9b:1::", 48],
  ["2001::", 32],
  ["2002::", 16],
  ["fe80::", 10],
  ["fec0::", 10],
  ["ff00::", 8],
  ["fd00:ec2::254", 128],
  ["fd20:ce::254", 128],
];

const blockList = listOf(
  BLOCKED_RANGES.map(([address, prefixLength]) => ({ family: familyOf(address), address, prefixLength })),
);

/**
 * Returns a predicate for whether the agent may connect to an address chosen by an untrusted party. `allowed` lists the
 * operator's exceptions to the blocked ranges.
 */
export function outboundAddressFilter(allowed: readonly Network[]): (address: string) => boolean {
  const allowList = listOf(allowed);
  return (address) => {
    const family = familyOf(address);
    return allowList.check(address, family) || !blockList.check(address, family);
  };
}

function listOf(networks: readonly Network[]): BlockList {
  const list = new BlockList();
  for (const { family, address, prefixLength } of networks) list.addSubnet(address, prefixLength, family);
  return list;
}

function familyOf(address: string): "ipv4" | "ipv6" {
  return isIPv4(address) ? "ipv4" : "ipv6";
}
