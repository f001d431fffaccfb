import { bestOf } from "#shared/cluster/bootstrap/choose-host-address.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { scopeOf } from "#shared/lib/ip-address.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { changeAddress } from "./remedies.ts";
import { hostIssuesAt, type DetectedIssue, type IssueContext } from "./rule-types.ts";

/** Reports the hosts that cannot apply `workload_ports_from`, and those that would need it. */
export function portAdmissionIssues(context: IssueContext): DetectedIssue[] {
  const reported = membersByUid(context.registry).flatMap((member) =>
    hostIssuesAt(context, member.peer).map((issue) => ({ member, ...issue })),
  );
  const failures = reported.filter(({ kind }) => kind === "firewall_failed");
  const exposed = reported.filter(({ kind }) => kind === "ports_public").map(({ member }) => member);
  return [
    ...failures.map(({ member: { name }, why, since }): DetectedIssue => ({
      kind: "firewall_failed",
      subject: name,
      hosts: [name],
      since,
      summary: `Host ${name} cannot apply the setting workload_ports_from: ${why}`,
      meaning:
        "Its instance and replica ports are open to all, or follow earlier rules, which may lack new members.",
      remedy:
        "The setting needs muster's package and nftables. The agent retries by itself. For details, see its log:",
      command: "journalctl -u muster -p warning -n 30 --no-pager",
      on: name,
    })),
    ...(exposed.length === 0 ? [] : [publicPorts(context, exposed)]),
  ];
}

function publicPorts(context: IssueContext, members: readonly Member[]): DetectedIssue {
  const hosts = members.map(({ name }) => name);
  const [move = ""] = members.flatMap((member) => adviceToMove(context, member));
  return {
    kind: "workload_ports_public",
    subject: "",
    hosts,
    since: null,
    summary: `Instance or replica ports are on a public address of ${formatNameList(hosts)}`,
    meaning: "Anyone can connect to them, unless a firewall of yours prevents it.",
    remedy: `${move}Admit only the cluster's members, and any networks that you add to the list:`,
    command: "muster config set workload_ports_from=members",
  };
}

function adviceToMove({ membership }: IssueContext, member: Member): string[] {
  const addresses = membership.view(member.peer).report?.facts.static.addresses ?? [];
  const internal = addresses.filter(({ address, bridge }) => scopeOf(address) === "internal" && !bridge);
  const better = bestOf(internal.map(({ address: text, bridge }) => ({ text, bridge })));
  if (better === undefined || scopeOf(member.addr) !== "public") return [];
  return [
    `If all hosts share a private network, move there, as with \`${changeAddress(member, better.text).command}\`. `,
  ];
}
