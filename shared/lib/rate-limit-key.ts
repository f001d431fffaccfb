import ipaddr from "ipaddr.js";

/**
 * Returns the key for per-address limits: the IPv4 address, or the /64 of an IPv6 address (a subscriber's minimum, RFC
 * 6177). IPv4-mapped addresses in any notation count as IPv4.
 */
export function rateLimitKeyOf(address: string): string {
  // ipaddr.js refuses zones such as `%br-lan`.
  const text = address.replace(/%.*/, "");
  if (!ipaddr.IPv6.isValid(text)) return address;
  const parsed = ipaddr.process(text);
  if (parsed instanceof ipaddr.IPv4) return parsed.toString();
  return `${ipaddr.IPv6.networkAddressFromCIDR(`${parsed.toString()}/64`).toString()}/64`;
}
