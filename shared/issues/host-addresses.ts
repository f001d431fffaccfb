import { bestOf } from "#shared/cluster/bootstrap/choose-host-address.ts";
import { hasAddress } from "#shared/cluster/bootstrap/follow-host-address.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { scopeOf } from "#shared/lib/ip-address.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { changeAddress } from "./remedies.ts";
import { isAliveOrSuspect, type DetectedIssue, type IssueContext } from "./rule-types.ts";

/** Reports the live hosts that lack their cluster address, or share it with another. */
export function wrongAddressIssues(
  { membership }: IssueContext,
  members: readonly Member[],
): DetectedIssue[] {
  const hosts = members.flatMap((member) => {
    const view = membership.view(member.peer);
    const addresses = view.report?.facts.static.addresses ?? [];
    return isAliveOrSuspect(view) && addresses.length > 0 ? { member, addresses } : [];
  });
  const holders = Map.groupBy(
    hosts.flatMap(({ member, addresses }) => addresses.map(({ address }) => ({ address, member }))),
    ({ address }) => address,
  );
  const othersWith = (address: string, self: Member): string[] =>
    (holders.get(address) ?? []).flatMap(({ member }) => (member === self ? [] : member.name));

  return hosts.flatMap(({ member, addresses }): DetectedIssue[] => {
    const { name, addr, mesh_addrs: meshAddrs } = member;
    const isGone = !hasAddress({ addresses, meshAddrs }, addr);
    const others = scopeOf(addr) === "loopback" ? [] : othersWith(addr, member);
    const own = addresses.filter(({ address }) => othersWith(address, member).length === 0);
    const better = bestOf(own.map(({ address: text, bridge }) => ({ text, bridge })));
    // Agents on one machine share all their addresses, and that works.
    if (better === undefined || (!isGone && others.length === 0)) return [];
    return [
      {
        kind: "address_wrong",
        subject: name,
        hosts: [name],
        since: null,
        summary: isGone
          ? `Host ${name} does not have its cluster address ${addr}`
          : `Cluster address ${addr} of ${name} also belongs to ${formatNameList(others)}`,
        meaning: "Other hosts cannot reach its database replicas and instances.",
        remedy: `${isGone ? "Bring that network up, or name" : "Name"} an address on a network that all hosts share:`,
        ...changeAddress(member, better.text),
      },
    ];
  });
}
