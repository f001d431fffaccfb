import type { PeerAddresses } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { withAddressFirst } from "#shared/registry/queries/host-addresses.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Orders members as contacts for a new host: this agent, voters, other members, failed members. */
export function rankedContacts(
  state: Readonly<RegistryState>,
  options: { readonly self: MemberId; readonly voters: readonly MemberId[]; readonly without?: MemberId },
): PeerAddresses[] {
  const { self, voters, without } = options;
  const rank = ({ peer, failedAt }: Member): number =>
    peer === self ? 0 : failedAt !== null ? 3 : voters.includes(peer) ? 1 : 2;
  return membersByUid(state)
    .filter(({ peer }) => peer !== without)
    .toSorted((a, b) => rank(a) - rank(b))
    .map(({ peer, addr, mesh_addrs }) => ({ peer, meshAddrs: withAddressFirst(addr, mesh_addrs) }));
}
