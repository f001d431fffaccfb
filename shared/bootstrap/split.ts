import type { MemberId } from "#shared/lib/ids.ts";
import type { EpochMs } from "#shared/lib/time.ts";

// A recovery cannot tell members that are lost from members that are cut off. Where the former incarnation goes on, the cluster is split:
// two incarnations of it live. A person decides which of them gives way.
//
// Whether an incarnation has outlived its recovery is told by durations, each measured on one host. A clock that was set meanwhile can make
// a host stay or give way, with its backup; never one that has a leader. A member whose log ends before those joined who tell it of the
// recovery takes them for strangers, and stays until it is started anew.

/** Another incarnation of this cluster that lives, as a member of this one knows it. */
export interface Split {
  readonly incarnation: number;
  /** A member of it that this host's registry lists. */
  readonly peer: MemberId;
  /** Index of the last log entry here that the other one has as well; null when it is not known. */
  readonly partedAt: number | null;
}

/** What a member knows of the leaders of its incarnation. */
export interface Leadership {
  /** Whether there is a leader with a majority now. */
  readonly led: boolean;
  /** How long ago this host last had proof of one; null: it never had. Milliseconds. */
  readonly ledMsAgo: number | null;
  /** How long this host has seen none since it met the later incarnation. Milliseconds. */
  readonly leaderlessMs: number;
}

/** What a member knows of a later incarnation. */
export interface LaterIncarnation {
  /** How long ago it parted from the member's, at least. Milliseconds. */
  readonly recoveredMsAgo: number;
  /** Whether it has met others of the member's incarnation that live. */
  readonly knowsSplit: boolean;
}

/**
 * `stands`: its incarnation lives, and gives way only when a person says so. `gives_way`: it is what was left of a lost cluster.
 * `waits`: it may still find a leader.
 */
export type Stance = "stands" | "waits" | "gives_way";

/** Members that were switched off or cut off find each other and a leader within this time. Milliseconds. */
export const ELECTION_MS = 10_000;

/** What a member does when it meets a later incarnation of its cluster. Only durations are compared, so clocks may differ. */
export function stanceOf(own: Leadership, later: LaterIncarnation): Stance {
  if (own.led || later.knowsSplit || hasOutlived(own.ledMsAgo, later.recoveredMsAgo)) return "stands";
  return own.leaderlessMs < ELECTION_MS ? "waits" : "gives_way";
}

/** Whether an incarnation still had a leader after the recovery that was to replace it. */
export function hasOutlived(ledMsAgo: number | null, recoveredMsAgo: number): boolean {
  return ledMsAgo !== null && ledMsAgo < recoveredMsAgo;
}

/** A recovery, as the host that made it remembers it. */
export interface PastRecovery {
  /** Incarnation of the copy that it started from, and index of its last entry. */
  readonly incarnation: number;
  readonly index: number;
  readonly at: EpochMs;
}

/**
 * The recovery by which the present incarnation parted from an earlier one: the first that started from it or from a later one. Null when
 * none is known.
 */
export function partingFrom(incarnation: number, recoveries: readonly PastRecovery[]): PastRecovery | null {
  const later = recoveries.filter((one) => one.incarnation >= incarnation);
  return later.toSorted((a, b) => a.incarnation - b.incarnation)[0] ?? null;
}
