/** A parsed address of this host. `text` is canonical, so equal addresses have equal strings. */
export interface AddressCandidate {
  readonly text: string;
  readonly family: "ipv4" | "ipv6";
  readonly loopback: boolean;
  readonly private: boolean;
  /** Whether the address is on a bridge such as docker0, where many hosts use the same one. */
  readonly bridge: boolean;
}

export interface AddressChoice {
  /** The requested address (`node.identity.addr`), in canonical form. */
  readonly requested: string | null;
  /** Required address family; null allows both. */
  readonly family?: AddressCandidate["family"] | null;
  /** The host's addresses, in the order of its interfaces. */
  readonly host: readonly AddressCandidate[];
  /** Mesh listen addresses with wildcards resolved. Unlike the host's address list, includes loopback. */
  readonly mesh: readonly AddressCandidate[];
}

export type ChosenAddress =
  | { readonly ok: true; readonly address: string }
  | { readonly ok: false; readonly allowed: readonly string[] };

/**
 * Chooses the host's internal address. A requested address must belong to the host. Otherwise picks a mesh listen
 * address, preferring non-loopback, then non-bridge, private and IPv4; interface order breaks ties.
 */
export function chooseAddress({ requested, family = null, host, mesh }: AddressChoice): ChosenAddress {
  const known = merge(host, mesh).filter((one) => family === null || one.family === family);
  if (requested !== null) {
    const found = known.some(({ text }) => text === requested);
    return found ? { ok: true, address: requested } : { ok: false, allowed: known.map(({ text }) => text) };
  }
  const reachable = known.filter(({ text }) => mesh.some((one) => one.text === text));
  const [best] = (reachable.length > 0 ? reachable : known).toSorted((a, b) => rank(a) - rank(b));
  return best === undefined ? { ok: false, allowed: [] } : { ok: true, address: best.text };
}

/** Merges the host's and the mesh's addresses, preferring host entries because only they identify bridges. */
function merge(
  host: readonly AddressCandidate[],
  mesh: readonly AddressCandidate[],
): readonly AddressCandidate[] {
  const known = new Map<string, AddressCandidate>();
  for (const one of [...host, ...mesh]) {
    if (!known.has(one.text)) known.set(one.text, one);
  }
  return [...known.values()];
}

/** Ranks a candidate for the host's internal address; lower is better, and ties keep their order. */
function rank({ loopback, bridge, private: isPrivate, family }: AddressCandidate): number {
  return (loopback ? 8 : 0) + (bridge ? 4 : 0) + (isPrivate ? 0 : 2) + (family === "ipv4" ? 0 : 1);
}
