import { scopeOf } from "#shared/lib/ip-address.ts";
import { parseMeshAddress } from "#shared/lib/mesh-address.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { oldestMember } from "./members.ts";

/** Returns another member with this cluster address. A failed one has given it up, and agents may share a loopback. */
export function findAddressConflict(
  state: Readonly<RegistryState>,
  { peer, addr }: Pick<Member, "peer" | "addr">,
): Member | undefined {
  if (scopeOf(addr) === "loopback") return undefined;
  return oldestMember(
    state,
    (other) => other.peer !== peer && other.addr === addr && other.failedAt === null,
  );
}

/** Moves the multiaddrs on one IP address to the front, because they are dialed in order. */
export function withAddressFirst(address: string | undefined, multiaddrs: readonly string[]): string[] {
  const isPreferred = (one: string): boolean => parseMeshAddress(one)?.address === address;
  return [...multiaddrs.filter(isPreferred), ...multiaddrs.filter((one) => !isPreferred(one))];
}
