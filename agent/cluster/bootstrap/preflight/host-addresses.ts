import ipaddr from "ipaddr.js";

import type { HostAddress } from "#shared/model/host-facts.ts";
import type { AddressCandidate } from "#shared/cluster/bootstrap/choose-host-address.ts";

// Addresses are compared in canonical form, because one address can be written in many ways.

/** The address in its one canonical form (RFC 5952; an IPv4-mapped address as IPv4); null when the text is no IP address. */
export function canonicalAddress(text: string): string | null {
  return ipaddr.isValid(text) && !isShorthand(text) ? ipaddr.process(text).toString() : null;
}

/** The address in a multiaddr: `/ip4/10.0.0.1/tcp/9444` → `10.0.0.1`; null when it holds a host name. */
export function addressOfMultiaddr(multiaddr: string): string | null {
  const [, protocol, value] = multiaddr.split("/");
  if (value === undefined || (protocol !== "ip4" && protocol !== "ip6")) return null;
  return canonicalAddress(value);
}

export function hostCandidates(addresses: readonly HostAddress[]): readonly AddressCandidate[] {
  return addresses.flatMap((one) => {
    const candidate = candidateOf(one.address);
    return candidate === null ? [] : [{ ...candidate, private: one.private, bridge: one.bridge }];
  });
}

export function meshCandidates(multiaddrs: readonly string[]): readonly AddressCandidate[] {
  return multiaddrs.flatMap((multiaddr) => {
    const address = addressOfMultiaddr(multiaddr);
    const candidate = address === null ? null : candidateOf(address);
    return candidate === null ? [] : [candidate];
  });
}

function candidateOf(text: string): AddressCandidate | null {
  const canonical = canonicalAddress(text);
  if (canonical === null) return null;
  const parsed = ipaddr.parse(canonical);
  const range = parsed.range();
  return {
    text: canonical,
    family: parsed.kind(),
    loopback: range === "loopback",
    private: range === "private" || range === "uniqueLocal",
    bridge: false,
  };
}

/** ipaddr.js also accepts `1`, `10.1` and `0x7f.1` as IPv4 addresses; in a request they are mistakes. */
function isShorthand(text: string): boolean {
  return !text.includes(":") && !ipaddr.IPv4.isValidFourPartDecimal(text);
}
