// IPv4 addresses as numbers, for address pools.

export interface Subnet {
  readonly first: number;
  /** Number of addresses in the subnet, including the network and broadcast addresses. */
  readonly size: number;
}

export function parseIpv4(text: string): number | null {
  if (!/^\d{1,3}(?:\.\d{1,3}){3}$/.test(text)) return null;
  const bytes = text.split(".").map(Number);
  if (bytes.some((byte) => byte > 255)) return null;
  return bytes.reduce((sum, byte) => sum * 256 + byte, 0);
}

export function formatIpv4(number: number): string {
  return [24, 16, 8, 0].map((bits) => Math.floor(number / 2 ** bits) % 256).join(".");
}

/** Parses an IPv4 CIDR; null if it is invalid or has host bits set. */
export function subnetOf(text: string): Subnet | null {
  const [, address = "", bits = ""] = /^([\d.]+)\/(\d{1,2})$/.exec(text) ?? [];
  const first = parseIpv4(address);
  if (first === null || Number(bits) > 32) return null;
  const size = 2 ** (32 - Number(bits));
  return first % size === 0 ? { first, size } : null;
}

export function offsetInSubnet({ first, size }: Subnet, address: string): number | null {
  const number = parseIpv4(address);
  return number === null || number < first || number >= first + size ? null : number - first;
}
