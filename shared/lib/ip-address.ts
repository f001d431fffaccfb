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

export function isLoopback(address: string): boolean {
  return scopeOf(address) === "loopback";
}

/** Whether an address is `0.0.0.0` or `::`, in any spelling. */
export function isWildcard(address: string): boolean {
  return ["0.0.0.0", "::"].includes(canonicalAddress(address) ?? "");
}

export function familyOf(address: string): "ipv4" | "ipv6" {
  return address.includes(":") ? "ipv6" : "ipv4";
}

/** Whether two addresses have the same first `prefixLength` bits. */
export function shareSubnet(a: string, b: string, prefixLength: number): boolean {
  if (!ipaddr.isValid(a) || !ipaddr.isValid(b) || familyOf(a) !== familyOf(b)) return false;
  return ipaddr.parse(a).match(ipaddr.parse(b), prefixLength);
}

/** Returns an address of `/proc` or another binary source in canonical form. */
export function addressOfBytes(bytes: Uint8Array): string {
  return ipaddr.process(ipaddr.fromByteArray([...bytes]).toString()).toString();
}

/** An IPv4 subnet as a range of numbers, for address pools. */
export interface Subnet {
  readonly first: number;
  /** Number of addresses in the subnet, including the network and broadcast addresses. */
  readonly size: number;
}

/** Returns the number of a pool's address, or null if the text is not in dotted decimal. */
export function parseIpv4(text: string): number | null {
  const address = withoutLeadingZeros(text);
  return ipaddr.IPv4.isValidFourPartDecimal(address) ? numberOf(ipaddr.IPv4.parse(address)) : null;
}

export function formatIpv4(number: number): string {
  return ipaddr.IPv4.parse(String(number)).toString();
}

/** Parses an IPv4 CIDR; null if it is invalid or has host bits set. */
export function subnetOf(text: string): Subnet | null {
  const cidr = withoutLeadingZeros(text);
  if (!ipaddr.IPv4.isValidCIDRFourPartDecimal(cidr)) return null;
  const [address, prefixLength] = ipaddr.IPv4.parseCIDR(cidr);
  const subnet = { first: numberOf(address), size: 2 ** (32 - prefixLength) };
  return subnet.first % subnet.size === 0 ? subnet : null;
}

export function offsetInSubnet({ first, size }: Subnet, address: string): number | null {
  const number = parseIpv4(address);
  return number === null || number < first || number >= first + size ? null : number - first;
}

/** In networks' records, `010` is ten. ipaddr.js would read it as octal. */
function withoutLeadingZeros(text: string): string {
  return text.replaceAll(/\b0+(?=\d)/g, "");
}

function numberOf({ octets }: ipaddr.IPv4): number {
  return new DataView(Uint8Array.from(octets).buffer).getUint32(0);
}
