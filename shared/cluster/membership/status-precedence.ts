import type { MemberId } from "#shared/lib/ids.ts";

/** A member's SWIM status. `left` is a voluntary departure, not a failure. */
export type Status = "alive" | "suspect" | "dead" | "left";

export interface StatusUpdate {
  readonly peer: MemberId;
  readonly status: Status;
  /** SWIM incarnation number. Only the member itself raises it, to refute a suspicion and on each agent start. */
  readonly incarnation: number;
}

const RANK: Readonly<Record<Status, number>> = { alive: 0, suspect: 1, dead: 2, left: 3 };

/**
 * Returns whether an update supersedes the current entry: a higher incarnation wins, then the more severe status. This
 * is a total order, so agents converge regardless of delivery order.
 *
 * Source: SWIM (Das, Gupta, Motivala, DSN 2002), section 4.2. As in memberlist, `dead` is also tied to an incarnation,
 * so a restarted or falsely dead member can return.
 */
export function outranks(update: Omit<StatusUpdate, "peer">, current: Omit<StatusUpdate, "peer">): boolean {
  if (update.incarnation !== current.incarnation) return update.incarnation > current.incarnation;
  return RANK[update.status] > RANK[current.status];
}
