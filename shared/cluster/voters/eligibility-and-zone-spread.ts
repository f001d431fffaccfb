import type { MemberId } from "#shared/lib/ids.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import type { Member } from "#shared/registry/records/member.ts";

export type VoterCandidate = Pick<
  Member,
  "peer" | "uid" | "status" | "failedAt" | "rack_id" | "tookOverAt" | "outOfService" | "candidacy"
>;

/** Whether a member may gain a vote. One that is out of service only keeps a vote that it has. */
export function isEligible({ status, failedAt, outOfService, candidacy }: VoterCandidate): boolean {
  return status === "active" && failedAt === null && outOfService === undefined && candidacy !== "never";
}

/**
 * Picks up to `count` members in addition to `existing`, each from the least represented zone, with ties going to the
 * lowest uid. Members without a rack form one zone.
 */
export function pickSpread(
  existing: readonly VoterCandidate[],
  choices: readonly VoterCandidate[],
  count: number,
): VoterCandidate[] {
  const counts = countByZone(existing);
  const left = choices.toSorted((a, b) => a.uid - b.uid);
  const picked: VoterCandidate[] = [];
  while (picked.length < count && left.length > 0) {
    let best = 0;
    for (let i = 1; i < left.length; i += 1) {
      if (countInZoneOf(counts, left[i]) < countInZoneOf(counts, left[best])) best = i;
    }
    const [next] = left.splice(best, 1);
    if (next === undefined) break;
    counts.set(next.rack_id, countInZoneOf(counts, next) + 1);
    picked.push(next);
  }
  return picked;
}

/**
 * Returns the sum of squared member counts per zone. Among sets of equal size, the lowest score loses the fewest
 * members in a zone failure, on average and at worst.
 */
export function zoneImbalance(members: readonly VoterCandidate[]): number {
  return [...countByZone(members).values()].reduce((sum, counts) => sum + counts * counts, 0);
}

/** Returns the members with these peer ids, sorted by id. Unknown ids are skipped. */
export function membersOf(members: readonly VoterCandidate[], peers: readonly MemberId[]): VoterCandidate[] {
  const desired = new Set(peers);
  return members.filter(({ peer }) => desired.has(peer)).toSorted((a, b) => byText(a.peer, b.peer));
}

function countByZone(members: readonly VoterCandidate[]): Map<string | null, number> {
  const counts = new Map<string | null, number>();
  for (const { rack_id } of members) counts.set(rack_id, (counts.get(rack_id) ?? 0) + 1);
  return counts;
}

function countInZoneOf(
  counts: ReadonlyMap<string | null, number>,
  member: VoterCandidate | undefined,
): number {
  return member === undefined ? Number.POSITIVE_INFINITY : (counts.get(member.rack_id) ?? 0);
}
