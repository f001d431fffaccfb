import { familyOf, scopeOf } from "#shared/lib/ip-address.ts";
import { parseMeshAddress } from "#shared/lib/mesh-address.ts";
import { withAddressFirst } from "#shared/registry/queries/host-addresses.ts";

/** An address of this host. `text` is canonical, so equal addresses have equal strings. */
export interface AddressCandidate {
  readonly text: string;
  /** Whether the address is on a bridge such as docker0, where many hosts use the same one. */
  readonly bridge: boolean;
}

export interface AddressChoice {
  /** The requested address (`node.identity.addr`), in canonical form. */
  readonly requested: string | null;
  /** The address from which a joining host has reached the cluster, or that a recovering host had in it. */
  readonly preferred?: string | null;
  /** Required address family; null allows both. */
  readonly family?: "ipv4" | "ipv6" | null;
  /** The host's addresses, in the order of its interfaces. */
  readonly host: readonly AddressCandidate[];
  /** Mesh listen addresses with wildcards resolved. Unlike the host's address list, includes loopback. */
  readonly mesh: readonly AddressCandidate[];
}

export type ChosenAddress =
  | { readonly ok: true; readonly address: string }
  | { readonly ok: false; readonly allowed: readonly string[] };

/**
 * Chooses the host's cluster address. A requested address must belong to the host. Otherwise picks a mesh listen
 * address: the preferred one, or else by `rank`.
 */
export function chooseAddress({
  requested,
  preferred = null,
  family = null,
  host,
  mesh,
}: AddressChoice): ChosenAddress {
  const known = merge(host, mesh).filter(({ text }) => family === null || familyOf(text) === family);
  if (requested !== null) {
    const found = known.some(({ text }) => text === requested);
    return found ? { ok: true, address: requested } : { ok: false, allowed: known.map(({ text }) => text) };
  }
  const reachable = known.filter(({ text }) => mesh.some((one) => one.text === text));
  const best = reachable.find(({ text }) => text === preferred) ?? bestOf(reachable) ?? bestOf(known);
  return best === undefined ? { ok: false, allowed: [] } : { ok: true, address: best.text };
}

/** Prefers non-loopback, then non-bridge, internal and IPv4 addresses; the order breaks ties. */
export function bestOf(candidates: readonly AddressCandidate[]): AddressCandidate | undefined {
  return candidates.toSorted((a, b) => rank(a) - rank(b))[0];
}

/**
 * Orders a member's multiaddrs for a join, which then uses the first network that works. The address that the user named
 * comes first, but a public one after the member's cluster address, which heads the list, if that is internal.
 */
export function joinOrderOf(multiaddrs: readonly string[], named: string | undefined): readonly string[] {
  const own = parseMeshAddress(multiaddrs[0] ?? "")?.address ?? "";
  const ordered = withAddressFirst(named, multiaddrs);
  const isSafer = scopeOf(named ?? "") === "public" && scopeOf(own) === "internal";
  return isSafer ? withAddressFirst(own, ordered) : ordered;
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

const SCOPE_RANKS = { internal: 0, public: 2, loopback: 8 };

function rank({ text, bridge }: AddressCandidate): number {
  return SCOPE_RANKS[scopeOf(text)] + (bridge ? 4 : 0) + (familyOf(text) === "ipv4" ? 0 : 1);
}
