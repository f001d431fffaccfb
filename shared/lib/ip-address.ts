import ipaddr from "ipaddr.js";

/** Who can reach an address. `internal` includes 100.64.0.0/10, which VPNs use. */
export type AddressScope = "loopback" | "internal" | "public";

const SCOPES: Readonly<Record<string, AddressScope>> = {
  loopback: "loopback",
  private: "internal",
  uniqueLocal: "internal",
  carrierGradeNat: "internal",
};

/** Returns an address in canonical form (RFC 5952; an IPv4-mapped address as IPv4), or null for other text. */
export function canonicalAddress(text: string): string | null {
  return ipaddr.isValid(text) && !isShorthand(text) ? ipaddr.process(text).toString() : null;
}

/** ipaddr.js also accepts `1`, `10.1` and `0x7f.1` as IPv4 addresses; in a request they are mistakes. */
function isShorthand(text: string): boolean {
  return !text.includes(":") && !ipaddr.IPv4.isValidFourPartDecimal(text);
}

/** Text that is no IP address counts as public. */
export function scopeOf(address: string): AddressScope {
  return (ipaddr.isValid(address) ? SCOPES[ipaddr.process(address).range()] : undefined) ?? "public";
}

export function familyOf(address: string): "ipv4" | "ipv6" {
  return address.includes(":") ? "ipv6" : "ipv4";
}

/** Whether two addresses have the same first `prefixLength` bits. */
export function shareSubnet(a: string, b: string, prefixLength: number): boolean {
  if (!ipaddr.isValid(a) || !ipaddr.isValid(b) || familyOf(a) !== familyOf(b)) return false;
  return ipaddr.parse(a).match(ipaddr.parse(b), prefixLength);
}
