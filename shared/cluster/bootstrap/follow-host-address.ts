import type { MemberId } from "#shared/lib/ids.ts";
import { familyOf, scopeOf, shareSubnet } from "#shared/lib/ip-address.ts";
import { parseMeshAddress } from "#shared/lib/mesh-address.ts";
import type { HostAddress } from "#shared/model/host-facts.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { oldestMember } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export interface OwnAddresses {
  readonly peer: MemberId;
  readonly addresses: readonly HostAddress[];
  readonly meshAddrs: readonly string[];
}

type AddressCommand = CommandOf<"member.configure" | "member.update">;

/** Whether a host has an address, or advertises it. Its facts omit loopback addresses. */
export function hasAddress({ addresses, meshAddrs }: Omit<OwnAddresses, "peer">, address: string): boolean {
  return (
    scopeOf(address) === "loopback" ||
    addresses.some((one) => one.address === address) ||
    listensOn(meshAddrs, address)
  );
}

function listensOn(meshAddrs: readonly string[], address: string): boolean {
  return meshAddrs.some((one) => parseMeshAddress(one)?.address === address);
}

/** Returns the address of the first host that has joined, if this host has yet to check its guess against that. */
export function firstJoinedAddress(state: Readonly<RegistryState>, peer: MemberId): string | null {
  if (state.members.get(peer)?.addrIsGuess !== true) return null;
  return oldestMember(state, (other) => other.peer !== peer && other.status === "active")?.addr ?? null;
}

/** Replaces the guess of a cluster's first host with `source`, its address on the route to the second. */
export function settleGuess(
  state: Readonly<RegistryState>,
  { peer, meshAddrs }: OwnAddresses,
  source: string | null,
): AddressCommand {
  return source !== null && source !== state.members.get(peer)?.addr && listensOn(meshAddrs, source)
    ? { type: "member.configure", peer, addr: source }
    : { type: "member.update", peer, addr_is_guess: false };
}

/** Records the NIC of a host's cluster address, or replaces an address that has vanished. Null if nothing is to do. */
export function followAddress(state: Readonly<RegistryState>, own: OwnAddresses): AddressCommand | null {
  const { peer, addresses } = own;
  const member = state.members.get(peer);
  if (member === undefined || scopeOf(member.addr) === "loopback") return null;
  const nic = addresses.find(({ address }) => address === member.addr)?.if_name;
  if (nic !== undefined && nic !== member.addrNic) return { type: "member.update", peer, addr_nic: nic };
  const addr = hasAddress(own, member.addr) ? undefined : successorOf(member, addresses);
  return addr === undefined ? null : { type: "member.configure", peer, addr };
}

/**
 * Returns the former NIC's address in the former subnet, or else its only one of that kind. Never leaves for another
 * NIC, because the address may be that of a VPN which is not up yet.
 */
function successorOf({ addr, addrNic }: Member, addresses: readonly HostAddress[]): string | undefined {
  const alike = addresses.filter(
    ({ address, if_name: nic }) =>
      nic === addrNic && familyOf(address) === familyOf(addr) && scopeOf(address) === scopeOf(addr),
  );
  const inSubnet = alike.find(({ address, prefix_length: bits }) => shareSubnet(address, addr, bits));
  return (inSubnet ?? (alike.length === 1 ? alike[0] : undefined))?.address;
}
