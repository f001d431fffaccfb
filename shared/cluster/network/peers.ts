import { familyOf, isLoopback } from "#shared/lib/ip-address.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";

// Whether two hosts use the tunnel. They decide independently, and each accepts what comes through it.

/**
 * - `tunnel`: their workloads use only the tunnel.
 * - `probing`: they have talked outside it, and go on doing so until a probe has passed through it.
 * - `direct`: one of them has no tunnel.
 * - `closed`: the other host has just joined, and has yet to publish its key.
 */
export type PeerLink = "tunnel" | "probing" | "direct" | "closed";

export interface LinkFacts {
  readonly level: number;
  /** Whether this host can run WireGuard. */
  readonly hasTunnel: boolean;
  /** The keys of the peers to which a probe has ever passed. Such a link never falls back, so blocking it reveals nothing. */
  readonly proven: readonly string[];
}

export function linkOf(self: Member, other: Member, { level, hasTunnel, proven }: LinkFacts): PeerLink {
  const isSameFamily = familyOf(self.addr) === familyOf(other.addr);
  if (!hasTunnel || level < SUPPORTED_LEVEL || !isSameFamily || isLoopback(other.addr)) return "direct";
  const hasTalked = other.uid <= (self.directUpTo ?? 0) || self.uid <= (other.directUpTo ?? 0);
  const { key } = other.network?.tunnel ?? {};
  if (key === undefined) return hasTalked ? "direct" : "closed";
  return hasTalked && !proven.includes(key) ? "probing" : "tunnel";
}

/** What WireGuard adds to a packet, over IPv6. */
const OVERHEAD = 80;
/** Fits any path that carries IPv6. */
const SAFE_MTU = 1280 - OVERHEAD;

/** Returns the tunnel's MTU over a NIC. IPv6 inside it needs 1,280 bytes, even if the NIC must then fragment. */
export function tunnelMtuOf(nicMtu: number, address: string): number {
  return Math.max(nicMtu - OVERHEAD, leastMtuOf(address));
}

export const leastMtuOf = (address: string): number => (familyOf(address) === "ipv6" ? 1280 : SAFE_MTU);
