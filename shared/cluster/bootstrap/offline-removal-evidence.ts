import type { MemberId } from "#shared/lib/ids.ts";

export interface MembershipResponse {
  /** The responding peer, authenticated by the channel. */
  readonly peer: MemberId;
  readonly clusterId: string;
  readonly incarnation: number;
  /** Log index at which the querying host was removed, or null if the responder has no such record. */
  readonly removedAt: number | null;
}

export interface OwnMembership {
  readonly clusterId: string;
  readonly incarnation: number;
  /** The other members according to the local registry. */
  readonly others: ReadonlySet<MemberId>;
  /** Last applied index of the local registry, at which this host is still a member. */
  readonly index: number;
  /** Time since contact with the cluster was lost. */
  readonly lostForMs: number;
}

/** Members that must confirm a removal, so that a single faulty or malicious one cannot evict a host. */
const WITNESSES_MIN = 2;
/**
 * Time after which one confirmation of a removal suffices, as the other known members may be gone. An attacker able to
 * isolate the host this long could exclude it anyway.
 */
const SINGLE_WITNESS_AFTER_MS = 60_000;

/**
 * Returns whether the responses prove that this host was removed while offline. Counts only known members of the same
 * cluster and incarnation, and only removals after the local index. More than half of the responders, and at least two,
 * must confirm. One suffices if it is the only other member, or after `SINGLE_WITNESS_AFTER_MS`.
 */
export function isRemoved(own: OwnMembership, responses: readonly MembershipResponse[]): boolean {
  const reports = new Map<MemberId, boolean>();
  for (const { peer, clusterId, incarnation, removedAt } of responses) {
    if (!own.others.has(peer)) continue;
    if (clusterId !== own.clusterId || incarnation !== own.incarnation) continue;
    reports.set(peer, removedAt !== null && removedAt > own.index);
  }
  const witnesses = [...reports.values()].filter((removed) => removed).length;
  const required = own.lostForMs >= SINGLE_WITNESS_AFTER_MS ? 1 : Math.min(WITNESSES_MIN, own.others.size);
  return witnesses > 0 && 2 * witnesses > reports.size && witnesses >= required;
}

/**
 * Returns the member reporting the latest newer incarnation, meaning that the cluster was recovered without this host,
 * or null. One member suffices, as in a mesh handshake: recovery follows quorum loss, so a majority may never be
 * available.
 */
export function findNewerIncarnation(
  own: Pick<OwnMembership, "clusterId" | "incarnation" | "others">,
  responses: readonly MembershipResponse[],
): { readonly peer: MemberId; readonly incarnation: number } | null {
  const later = responses.filter(
    ({ peer, clusterId, incarnation }) =>
      own.others.has(peer) && clusterId === own.clusterId && incarnation > own.incarnation,
  );
  const [latest] = later.toSorted((a, b) => b.incarnation - a.incarnation);
  return latest === undefined ? null : { peer: latest.peer, incarnation: latest.incarnation };
}
