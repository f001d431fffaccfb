import { zoneImbalance, isEligible, pickSpread, type VoterCandidate } from "./eligibility-and-zone-spread.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { byText } from "#shared/lib/canonical-json.ts";

// Voter count: the odd number up to five that tolerates the most further failures. Ties go to the larger, which puts
// each write on more disks. Three or five voters with one dead keep their size; five with two dead shrink to three if
// there are no replacements. A pool of one or two has one voter.
//
// Preference: the leader, healthy current voters, new members from the racks with the fewest voters, then the oldest.
// Rack rebalancing moves one vote at a time, never the leader's, and only while all voters respond. A dead voter keeps
// its vote until its replacement has caught up. So does a drained one, and an offline one counts as dead.

/** More voters slow down commits and add little fault tolerance. */
const VOTERS_MAX = 5;
/** A learner becomes a voter once it is at most this many log entries behind, from where it keeps pace. */
const LAG_MAX = 100;

/** The leader's inputs for selecting voters. */
export interface VoterView {
  /** The leader's own id. */
  readonly self: MemberId;
  readonly members: readonly VoterCandidate[];
  /** The current voter configuration. `outgoing` is empty unless a change is in progress. */
  readonly config: {
    readonly voters: readonly MemberId[];
    readonly outgoing: readonly MemberId[];
    readonly learners: readonly MemberId[];
  };
  /** Members that currently respond, including the leader. */
  readonly alive: ReadonlySet<MemberId>;
  /** Members that have been unresponsive for longer than a voter's grace period. */
  readonly dead: ReadonlySet<MemberId>;
  /** Members that are about to be taken out of the cluster: they must not vote any more. */
  readonly leaving: ReadonlySet<MemberId>;
  /** How many candidates (voters and standbys) there may be. */
  readonly poolSize: number;
  readonly progress: ReadonlyMap<MemberId, { readonly match: number; readonly active: boolean }>;
  readonly lastIndex: number;
}

/** The target voters, and the learners that are catching up to become voters. */
export interface VoterPlan {
  readonly voters: readonly MemberId[];
  readonly learners: readonly MemberId[];
}

/**
 * Returns the next voter configuration, or null if there is nothing to do now.
 *
 * New voters first catch up as learners and are then promoted together, so the count stays odd. Invariants: both the
 * current and the planned voters have a live quorum; the count is odd and at most min(5, pool); repeated planning
 * converges.
 */
export function planVoters(view: VoterView): VoterPlan | null {
  const { config, alive } = view;
  if (config.outgoing.length > 0 || !hasLiveMajority(config.voters, alive)) return null;
  const desired = chooseVoters(view);
  const newcomers = desired.filter((peer) => !config.voters.includes(peer));
  const plan = newcomers.every((peer) => isCaughtUp(view, peer))
    ? { voters: desired, learners: [] }
    : { voters: config.voters, learners: newcomers };
  if (plan.voters.length === 0 || !hasLiveMajority(plan.voters, alive)) return null;
  if (sameMembers(plan.voters, config.voters) && sameMembers(plan.learners, config.learners)) return null;
  return plan;
}

/** Returns the ideal voter set, even if it cannot be reached in one step. Empty if no member can vote. */
export function chooseVoters(view: VoterView): MemberId[] {
  const { self, members, config, dead, leaving, poolSize, alive } = view;
  // The leader stays a voter while it leads, whatever its role.
  const staying = members.filter(
    ({ peer, status, candidacy }) =>
      status === "active" && !leaving.has(peer) && (candidacy !== "never" || peer === self),
  );
  const votes = (member: VoterCandidate): boolean => config.voters.includes(member.peer);
  const isHealthy = ({ peer, failedAt, outOfService }: VoterCandidate): boolean =>
    peer === self || (failedAt === null && !dead.has(peer) && outOfService !== "offline");
  const healthy = staying.filter((member) => votes(member) && isHealthy(member));
  const unhealthy = staying.filter((member) => votes(member) && !isHealthy(member));
  const eligible = staying.filter((member) => !votes(member) && isEligible(member) && alive.has(member.peer));
  const held = reservedVotes(view);

  const lost = unhealthy.length + held.length;
  const size = bestSize(healthy.length + eligible.length, lost, Math.min(VOTERS_MAX, poolSize));
  const leader = healthy.filter(({ peer }) => peer === self);
  const others = without(healthy, leader);
  const drained = others.filter(({ outOfService }) => outOfService === "drained");
  // A drained or lost voter keeps its vote if there is no replacement, since fewer voters would be no more resilient.
  const chosen = [leader, without(others, drained), eligible, drained, unhealthy].reduce<VoterCandidate[]>(
    (picked, choices) => [...picked, ...pickSpread(picked, choices, size - picked.length)],
    [],
  );
  if (chosen.length < size) {
    return [...chosen.map(({ peer }) => peer), ...held.slice(0, size - chosen.length)];
  }
  return (betterSpread(view, chosen, eligible) ?? chosen).map(({ peer }) => peer);
}

/**
 * Returns the votes of former members to keep, one for each member that is joining as a replacement. Dropping such a
 * vote at once would shrink three voters to one, and the next failure could be fatal. A member removed without a
 * replacement keeps no vote.
 */
function reservedVotes({ members, config, leaving }: VoterView): MemberId[] {
  const known = new Set(members.map(({ peer }) => peer));
  const vacant = config.voters.filter((peer) => !known.has(peer) && !leaving.has(peer));
  const coming = members.filter(
    ({ peer, status, tookOverAt }) =>
      status === "joining" && tookOverAt !== undefined && !config.voters.includes(peer),
  );
  return vacant.toSorted(byText).slice(0, coming.length);
}

/**
 * Returns the odd voter count that tolerates the most further failures; ties go to the larger. With fewer than three
 * candidates only one votes, since two voters would both be required.
 */
function bestSize(healthy: number, lost: number, most: number): number {
  let best = { size: 0, spare: Number.NEGATIVE_INFINITY };
  for (let size = 1; size <= Math.min(most, healthy + lost); size += 2) {
    const spare = Math.min(size, healthy) - (size + 1) / 2;
    if (spare >= best.spare) best = { size, spare };
  }
  return best.size;
}

/**
 * Swaps one voter for a member of a less represented zone, or returns null if no swap improves the spread. Moving votes
 * is risky, so this happens only while all voters are healthy, and never to the leader.
 */
function betterSpread(
  { self, config, alive }: VoterView,
  chosen: readonly VoterCandidate[],
  eligible: readonly VoterCandidate[],
): readonly VoterCandidate[] | null {
  const isStable =
    sameMembers(
      chosen.map(({ peer }) => peer),
      config.voters,
    ) && chosen.every(({ peer }) => alive.has(peer));
  if (!isStable) return null;
  let best: { readonly voters: readonly VoterCandidate[]; readonly crowding: number } | null = null;
  for (const replaced of chosen.toSorted((a, b) => b.uid - a.uid)) {
    if (replaced.peer === self) continue;
    const rest = without(chosen, [replaced]);
    const voters = [...rest, ...pickSpread(rest, eligible, 1)];
    if (voters.length < chosen.length) return null;
    const found = { voters, crowding: zoneImbalance(voters) };
    if (found.crowding < (best?.crowding ?? zoneImbalance(chosen))) best = found;
  }
  return best?.voters ?? null;
}

function without(members: readonly VoterCandidate[], gone: readonly VoterCandidate[]): VoterCandidate[] {
  return members.filter((member) => !gone.includes(member));
}

function isCaughtUp({ progress, lastIndex }: VoterView, peer: MemberId): boolean {
  const known = progress.get(peer);
  return known?.active === true && lastIndex - known.match <= LAG_MAX;
}

export function hasLiveMajority(voters: readonly MemberId[], alive: ReadonlySet<MemberId>): boolean {
  return voters.filter((peer) => alive.has(peer)).length > voters.length / 2;
}

function sameMembers(a: readonly MemberId[], b: readonly MemberId[]): boolean {
  return a.length === b.length && a.every((peer) => b.includes(peer));
}
