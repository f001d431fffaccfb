import { defineIndex } from "#shared/lib/indexed-map.ts";
import { rangeOf } from "#shared/model/network-range.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { membersByUid } from "./members.ts";

/** Returns the workloads' range, which is that of the oldest host with a subnet. Null if there is none yet. */
export function clusterRangeOf(state: Readonly<RegistryState>): string | null {
  const subnet = membersByUid(state).find(({ network }) => network !== undefined)?.network?.subnet;
  return subnet === undefined ? null : rangeOf(subnet);
}

const byKey = defineIndex(({ network }: Member) => [network?.tunnel?.key ?? null]);

export function memberWithKey({ members }: Readonly<RegistryState>, key: string): Member | undefined {
  const [member] = byKey(members).get(key);
  return member;
}
