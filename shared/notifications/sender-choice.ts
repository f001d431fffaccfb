import { isRegistryStale, isResponding, type IssueContext } from "#shared/issues/rule-types.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";

/** A sender shares the ledger with at least this many hosts, even if fewer vote. */
const COPIES_MIN = 3;

export type SenderView = Pick<IssueContext, "self" | "registry" | "membership"> & {
  readonly consensus: IssueContext["consensus"] & { readonly leader: MemberId | null };
};

/**
 * `leader` sends. `stand_in` sends without a quorum, unless a host that it can reach has one. `voter` only watches the
 * issues, so that a change of leader does not restart their clocks.
 */
type SenderRole = "leader" | "stand_in" | "voter" | "none";

export function senderRoleOf(view: SenderView): SenderRole {
  const { self, consensus } = view;
  if (leads(view)) return "leader";
  if (isRegistryStale(consensus) && candidates(view)[0] === self) return "stand_in";
  return consensus.config.voters.includes(self) ? "voter" : "none";
}

export function leads({ self, consensus }: Pick<SenderView, "self" | "consensus">): boolean {
  return consensus.leader === self && consensus.quorum && !isRegistryStale(consensus);
}

/** Returns the other hosts that are the most likely to send next. */
export function ledgerHolders(view: SenderView): MemberId[] {
  return candidates(view)
    .slice(0, Math.max(COPIES_MIN, view.consensus.config.voters.length))
    .filter((peer) => peer !== view.self);
}

/** Orders the responding members, voters first. Hosts that reach each other agree on it. */
function candidates({ self, registry, membership, consensus }: SenderView): MemberId[] {
  const rankOf = (peer: MemberId) => (consensus.config.voters.includes(peer) ? 0 : 1);
  return membersByUid(registry)
    .map(({ peer }) => peer)
    .filter((peer) => peer === self || isResponding(membership.view(peer)))
    .toSorted((a, b) => rankOf(a) - rankOf(b));
}
