import type { MemberId } from "#shared/lib/ids.ts";
import { isCalledLike } from "#shared/lib/same-name.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** All members, oldest first. */
export function membersByUid(state: Readonly<RegistryState>): Member[] {
  return [...state.members.values()].toSorted((a, b) => a.uid - b.uid);
}

/** The oldest of those of which that is true. Each member asks this of each join: nothing is sorted. */
export function oldestMember(
  state: Readonly<RegistryState>,
  is: (member: Member) => boolean,
): Member | undefined {
  let oldest: Member | undefined;
  for (const member of state.members.values())
    if (member.uid < (oldest?.uid ?? Infinity) && is(member)) oldest = member;
  return oldest;
}

/** What people call a peer's host; its id where the registry does not know it (yet, or any more). */
export function nameOf({ members }: Pick<RegistryState, "members">, peer: MemberId): string {
  return members.get(peer)?.name ?? peer;
}

/** Another member whose name looks the same; the oldest one. */
export function namesake(
  state: Readonly<RegistryState>,
  { peer, name }: Pick<Member, "peer" | "name">,
): Member | undefined {
  const isSame = isCalledLike(name);
  return oldestMember(state, (other) => other.peer !== peer && isSame(other));
}

/**
 * Whether a member keeps its uid and what is registered for it when it is lost: it has once taken part, or took the place of one
 * that had. A first join that breaks off leaves nothing.
 */
export function hasPlace({ status, tookOverAt }: Member): boolean {
  return status === "active" || tookOverAt !== undefined;
}
