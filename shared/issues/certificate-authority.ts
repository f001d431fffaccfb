import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { HostIssueKind } from "#shared/model/host-issues.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";

import { hostIssuesAt, type DetectedIssue, type IssueContext } from "./rule-types.ts";

/** Time allowed for a host to fetch the login key after it joins or the key is rotated. */
const KEY_FETCH_GRACE_MS = 60_000;

/** Reports hosts whose certificates come neither from the cluster's CA nor from an operator. */
export function authorityIssues(context: IssueContext): DetectedIssue[] {
  const authority = context.registry.cluster?.authority;
  if (authority === undefined) return [];
  const unreadable = hostsReporting(context, "authority_unreadable", context.now - KEY_FETCH_GRACE_MS);
  if (unreadable !== null)
    return [
      {
        ...unreadable,
        kind: "authority_unreadable",
        summary: `the key of the cluster's authority cannot be read on ${formatNameList(unreadable.hosts)}`,
        meaning:
          "Certificates are not issued there, nor renewed: clients refuse these hosts, now or within 90 days.",
        remedy:
          "Put your copy of login-keys into the data folder of any host. If there is none, make a new authority, which all clients must be given:",
        command: "muster authority renew",
      },
    ];
  const older = authority.forAll === true ? null : hostsReporting(context, "certificate_older");
  if (older === null) return [];
  return [
    {
      ...older,
      kind: "certificate_self_signed",
      summary: `the certificates from before the upgrade are still served on ${formatNameList(older.hosts)}`,
      meaning:
        "Clients that trust these certificates go on. Those that trust the cluster's authority refuse these hosts.",
      remedy: "Let all clients trust what muster authority prints, beside what they trust now. Only then:",
      command: "muster authority extend",
    },
  ];
}

/** Hosts with a name that the name constraints of the cluster's CA forbid. */
export function constraintIssues(context: IssueContext): DetectedIssue[] {
  return membersByUid(context.registry).flatMap(({ peer, name }) =>
    hostIssuesAt(context, peer)
      .filter(({ kind }) => kind === "authority_constrained")
      .map(({ why, since }): DetectedIssue => ({
        kind: "authority_constrained",
        subject: name,
        hosts: [name],
        since,
        summary: `the cluster's CA may not sign these names of ${name}: ${why}`,
        meaning: "Clients that trust the CA reject the host under these names.",
        remedy:
          "Use permitted names in api_listen and api_advertise, or set a CA whose name constraints permit these. To see the constraints:",
        command: "muster authority | openssl x509 -noout -ext nameConstraints",
      })),
  );
}

/** Returns the hosts that have reported this kind of issue since `before` or earlier, or null if none. */
function hostsReporting(context: IssueContext, kind: HostIssueKind, before = Infinity) {
  const reports = membersByUid(context.registry).flatMap(({ peer, name }) =>
    hostIssuesAt(context, peer).flatMap((one) =>
      one.kind === kind && one.since <= before ? [{ name, since: one.since }] : [],
    ),
  );
  if (reports.length === 0) return null;
  return {
    subject: "",
    hosts: reports.map(({ name }) => name),
    since: Math.min(...reports.map(({ since }) => since)),
  };
}
