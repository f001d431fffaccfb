import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { hostIssuesAt, type DetectedIssue, type IssueContext } from "./rule-types.ts";

export const INSTALL_TUNNEL = "apt-get install nftables iproute2 wireguard-tools wireguard-go";

/** Reports the hosts that cannot set up the workloads' network, and the pairs that cannot use the tunnel. */
export function networkIssues(context: IssueContext): DetectedIssue[] {
  const reported = membersByUid(context.registry).flatMap((member) =>
    hostIssuesAt(context, member.peer).map((issue) => ({ member, ...issue })),
  );
  const ofKind = (desired: string) => reported.filter(({ kind }) => kind === desired);
  const blocked = ofKind("tunnel_blocked").flatMap(({ member, of, since, cause }) => {
    const other = context.registry.members.get(of);
    return other === undefined
      ? []
      : [{ pair: [member, other].toSorted((a, b) => a.uid - b.uid), since, cause }];
  });
  const pairs = new Map(blocked.map((one) => [one.pair.map(({ name }) => name).join(" and "), one]));
  return [
    ...ofKind("firewall_failed").map(({ member: { name }, why, since }): DetectedIssue => ({
      kind: "firewall_failed",
      subject: name,
      hosts: [name],
      since,
      summary: `Host ${name} cannot set up the workloads' network: ${why}`,
      meaning:
        "Its workloads may not reach those of other hosts, and its private ports may follow earlier rules.",
      remedy: "The agent retries by itself. For details, see its log:",
      command: "journalctl -u muster -u muster-network -p warning -n 30 --no-pager",
      on: name,
    })),
    ...[...Map.groupBy(ofKind("tunnel_missing"), ({ why }) => why)].map(([why, issues]): DetectedIssue => {
      const hosts = issues.map(({ member }) => member.name);
      return {
        kind: "tunnel_missing",
        subject: hosts[0] ?? "",
        hosts,
        since: null,
        summary: `The workloads' traffic of ${formatNameList(hosts)} is not encrypted: ${why}`,
        meaning: "Anyone on the network between the hosts can read it, including the databases' passwords.",
        remedy: "Install muster from its package, and these programs:",
        command: INSTALL_TUNNEL,
        on: hosts[0] ?? "",
      };
    }),
    ...[...pairs].map(([names, { pair, since, cause }]): DetectedIssue => ({
      kind: "tunnel_blocked",
      subject: names,
      hosts: pair.map(({ name }) => name),
      since,
      summary: `Hosts ${names} cannot use the tunnel between them`,
      meaning:
        cause === "clear_text"
          ? "Their workloads still talk outside it, without encryption."
          : "Their replicas and instances cannot reach each other.",
      remedy: "Let each reach the other's UDP port in your firewalls, as with this rule for ufw:",
      command: `ufw allow ${pair[0]?.network?.tunnel?.port}/udp`,
      on: pair[0]?.name ?? "",
    })),
  ];
}
