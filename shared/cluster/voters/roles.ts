import { isEligible, membersOf, pickSpread, type VoterCandidate } from "./eligibility-and-zone-spread.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/**
 * A member's consensus role. `leader` and `voter` vote; a `standby` is the first to replace a lost voter; a `learner`
 * is considered last or never. All roles hold the same registry and serve the same API.
 */
export type MemberRole = "leader" | "voter" | "standby" | "learner";

export interface RoleView {
  readonly members: readonly VoterCandidate[];
  /** The voter configuration from the log. `learners` are catching up to become voters. */
  readonly config: { readonly voters: readonly MemberId[]; readonly learners: readonly MemberId[] };
  readonly leader: MemberId | null;
  readonly isAlive: (peer: MemberId) => boolean;
  /** Maximum number of voters and standbys combined. */
  readonly poolSize: number;
}

/**
 * Returns each member's role. Voters come from the log. Standbys fill the rest of the pool from live, active,
 * non-failed members, preferring zones with the fewest voters.
 */
export function rolesOf({ members, config, leader, isAlive, poolSize }: RoleView): Map<MemberId, MemberRole> {
  const voters = membersOf(members, config.voters);
  const votes = new Set(config.voters);
  const waiting = members.filter((member) => !votes.has(member.peer));
  const catchingUp = waiting.filter(({ peer }) => config.learners.includes(peer));
  const others = waiting.filter(
    (member) => !catchingUp.includes(member) && isEligible(member) && isAlive(member.peer),
  );
  const standbySlots = Math.max(0, poolSize - voters.length - catchingUp.length);
  const always = others.filter(({ candidacy }) => candidacy === "always");
  const standbys = new Set([
    ...catchingUp,
    ...always,
    ...pickSpread([...voters, ...catchingUp], others, standbySlots),
  ]);
  return new Map(
    members.map((member) => {
      if (member.peer === leader) return [member.peer, "leader"];
      if (votes.has(member.peer)) return [member.peer, "voter"];
      return [member.peer, standbys.has(member) ? "standby" : "learner"];
    }),
  );
}
