/**
 * Returns the key for per-address limits: the IPv4 address, or the /64 of an IPv6 address (a subscriber's minimum, RFC
 * 6177). IPv4-mapped addresses in any notation count as IPv4.
 */
export function rateLimitKeyOf(address: string): string {
  if (!address.includes(":")) return address;
  const groups = groupsOf(address);
  const [high = 0, low = 0] = groups.slice(6);
  const isMapped = groups.slice(0, 5).every((group) => group === 0) && groups[5] === 0xffff;
  if (isMapped) return [high >> 8, high & 0xff, low >> 8, low & 0xff].join(".");
  return `${groups
    .slice(0, 4)
    .map((group) => group.toString(16))
    .join(":")}::/64`;
}

/** The eight groups of an IPv6 address (RFC 4291, section 2.2). */
function groupsOf(address: string): readonly number[] {
  const [text = ""] = address.split("%");
  const [left = [], right = []] = text.split("::").map(numbersIn);
  const zeros = Array.from({ length: Math.max(0, 8 - left.length - right.length) }, () => 0);
  return [...left, ...zeros, ...right];
}

function numbersIn(part: string): readonly number[] {
  if (part === "") return [];
  return part.split(":").flatMap((group) => {
    const [a = 0, b = 0, c = 0, d = 0] = group.split(".").map(Number);
    return group.includes(".") ? [(a << 8) | b, (c << 8) | d] : [Number.parseInt(group, 16)];
  });
}
