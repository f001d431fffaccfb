import type { MemberId } from "#shared/lib/ids.ts";
import { hasEquivalentName } from "#shared/lib/name-matching.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** All members, oldest first. */
export function membersByUid(state: Readonly<RegistryState>): Member[] {
  return [...state.members.values()].toSorted((a, b) => a.uid - b.uid);
}

/** Returns the oldest matching member. Avoids sorting, because every member runs this on every join. */
export function oldestMember(
  state: Readonly<RegistryState>,
  predicate: (member: Member) => boolean,
): Member | undefined {
  let oldest: Member | undefined;
  for (const member of state.members.values())
    if (member.uid < (oldest?.uid ?? Infinity) && predicate(member)) oldest = member;
  return oldest;
}

export function nameOf({ members }: Pick<RegistryState, "members">, peer: MemberId): string {
  return members.get(peer)?.name ?? peer;
}

export function findNameConflict(
  state: Readonly<RegistryState>,
  { peer, name }: Pick<Member, "peer" | "name">,
): Member | undefined {
  const isSame = hasEquivalentName(name);
  return oldestMember(state, (other) => other.peer !== peer && isSame(other));
}

/**
 * Whether a member keeps its uid and registrations if it fails: it has been active, or replaced a member that was. An
 * aborted first join leaves nothing behind.
 */
export function ownsMemberSlot({ status, tookOverAt }: Member): boolean {
  return status === "active" || tookOverAt !== undefined;
}

/** Replaces the peer IDs in a message with their hosts' names. */
export function withHostNames(state: Pick<RegistryState, "members">, message: string): string {
  return message.replaceAll(/\b12D3Koo\w+/g, (peer) => state.members.get(peer)?.name ?? peer);
}

/** Whether a host is neither drained nor offline. */
export function isInService({ members }: Pick<RegistryState, "members">, peer: string): boolean {
  return members.get(peer)?.outOfService === undefined;
}
