import type { MemberId } from "#shared/lib/ids.ts";
import { byText } from "#shared/lib/order.ts";
import type { Member } from "#shared/registry/records/member.ts";

/** The member fields that voter selection uses. */
export type Placed = Pick<
  Member,
  "peer" | "uid" | "status" | "failedAt" | "rack_id" | "tookOverAt" | "outOfService" | "candidacy"
>;

/** Returns whether a member may be a voter or standby: it is active, not failed and not barred. */
export function isEligible(member: Placed): boolean {
  return member.status === "active" && member.failedAt === null && !isBarred(member);
}

/** Returns whether an administrator has excluded the member from voting. */
export function isBarred({ outOfService, candidacy }: Placed): boolean {
  return outOfService !== undefined || candidacy === "never";
}

/**
 * Picks up to `count` members in addition to `existing`, each from the least represented zone, with ties going to the
 * lowest uid. Members without a rack form one zone.
 */
export function pickSpread(kept: readonly Placed[], choices: readonly Placed[], count: number): Placed[] {
  const held = countByZone(kept);
  const left = choices.toSorted((a, b) => a.uid - b.uid);
  const picked: Placed[] = [];
  while (picked.length < count && left.length > 0) {
    let best = 0;
    for (let i = 1; i < left.length; i += 1) {
      if (heldBy(held, left[i]) < heldBy(held, left[best])) best = i;
    }
    const [next] = left.splice(best, 1);
    if (next === undefined) break;
    held.set(next.rack_id, heldBy(held, next) + 1);
    picked.push(next);
  }
  return picked;
}

/**
 * Returns the sum of squared member counts per zone. Among sets of equal size, the lowest score loses the fewest
 * members in a zone failure, on average and at worst.
 */
export function crowding(members: readonly Placed[]): number {
  return [...countByZone(members).values()].reduce((sum, held) => sum + held * held, 0);
}

/** Returns the members with these peer ids, sorted by id. Unknown ids are skipped. */
export function membersOf(members: readonly Placed[], peers: readonly MemberId[]): Placed[] {
  const wanted = new Set(peers);
  return members.filter(({ peer }) => wanted.has(peer)).toSorted((a, b) => byText(a.peer, b.peer));
}

function countByZone(members: readonly Placed[]): Map<string | null, number> {
  const held = new Map<string | null, number>();
  for (const { rack_id } of members) held.set(rack_id, (held.get(rack_id) ?? 0) + 1);
  return held;
}

function heldBy(held: ReadonlyMap<string | null, number>, member: Placed | undefined): number {
  return member === undefined ? Number.POSITIVE_INFINITY : (held.get(member.rack_id) ?? 0);
}
