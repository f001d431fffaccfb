import type { AddressCandidate } from "#shared/cluster/bootstrap/choose-host-address.ts";
import { canonicalAddress } from "#shared/lib/ip-address.ts";
import type { HostAddress } from "#shared/model/host-facts.ts";

// Addresses are compared in canonical form, because one address can be written in many ways.

/** The address in a multiaddr: `/ip4/10.0.0.1/tcp/9444` → `10.0.0.1`; null when it holds a host name. */
export function addressOfMultiaddr(multiaddr: string): string | null {
  const [, protocol, value] = multiaddr.split("/");
  if (value === undefined || (protocol !== "ip4" && protocol !== "ip6")) return null;
  return canonicalAddress(value);
}

export function hostCandidates(addresses: readonly HostAddress[]): readonly AddressCandidate[] {
  return addresses.flatMap(({ address, bridge }) => {
    const text = canonicalAddress(address);
    return text === null ? [] : [{ text, bridge }];
  });
}

export function meshCandidates(multiaddrs: readonly string[]): readonly AddressCandidate[] {
  return multiaddrs.flatMap((multiaddr) => {
    const text = addressOfMultiaddr(multiaddr);
    return text === null ? [] : [{ text, bridge: false }];
  });
}
