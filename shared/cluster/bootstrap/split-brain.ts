import type { MemberId } from "#shared/lib/ids.ts";
import type { EpochMs } from "#shared/lib/time.ts";

// A recovery cannot distinguish lost members from partitioned ones. If the old incarnation keeps running, the result is
// a split brain, and an operator decides which side to discard.
//
// Whether the old side had a leader after the recovery is determined from durations, each measured on one host. A clock
// change can make a leaderless host wrongly stay or leave (with a backup), but never a host that has a leader. A member
// whose log predates the joins of the peers reporting the recovery treats them as non-members, and stays until it is
// restarted.

/** The other side of a split brain: another live incarnation of this cluster. */
export interface Split {
  readonly incarnation: number;
  /** A member on the other side of the split brain that is listed in the local registry. */
  readonly peer: MemberId;
  /** Index of the last local log entry that both sides of the split brain share, or null if unknown. */
  readonly partedAt: number | null;
}

/** A member's evidence of a leader on its own side of a split. */
export interface LeaderEvidence {
  /** Whether there is a leader with a majority now. */
  readonly led: boolean;
  /** Time since this host last had evidence of a leader with quorum, or null if it never had any. */
  readonly ledMsAgo: number | null;
  /** Time without a leader since the newer cluster incarnation was detected. */
  readonly leaderlessMs: number;
}

export interface LaterIncarnation {
  /** Lower bound on the time since the recovery that created the newer incarnation. */
  readonly recoveredMsAgo: number;
  /** Whether the recovered cluster has detected that the old incarnation is still live. */
  readonly knowsSplit: boolean;
}

/**
 * What this side of a split brain does. `stands`: it is live and leaves only on an operator's request. `gives_way`: it
 * is a remnant of a lost cluster and leaves. `waits`: it may still elect a leader.
 */
export type SplitDecision = "stands" | "waits" | "gives_way";

/** Time within which restarted or reconnected members find each other and elect a leader. */
export const ELECTION_MS = 10_000;

/** Decides how to react to a newer cluster incarnation. Compares only durations, so clock skew is harmless. */
export function decideOnSplit(own: LeaderEvidence, later: LaterIncarnation): SplitDecision {
  if (own.led || later.knowsSplit || hadLeaderAfterRecovery(own.ledMsAgo, later.recoveredMsAgo))
    return "stands";
  return own.leaderlessMs < ELECTION_MS ? "waits" : "gives_way";
}

export function hadLeaderAfterRecovery(ledMsAgo: number | null, recoveredMsAgo: number): boolean {
  return ledMsAgo !== null && ledMsAgo < recoveredMsAgo;
}

/** A past recovery, as recorded by the host that ran it. */
export interface PastRecovery {
  /** Incarnation and last log index of the copy that was recovered. */
  readonly incarnation: number;
  readonly index: number;
  readonly at: EpochMs;
}

/**
 * Returns the recovery at which the cluster diverged from the given incarnation: the first one based on that or a later
 * incarnation. Returns null if none is known.
 */
export function findDivergingRecovery(
  incarnation: number,
  recoveries: readonly PastRecovery[],
): PastRecovery | null {
  const later = recoveries.filter((one) => one.incarnation >= incarnation);
  return later.toSorted((a, b) => a.incarnation - b.incarnation)[0] ?? null;
}
