import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import type { HostIssueKind } from "#shared/model/host-issues.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";

import { expiryOf } from "./expiry.ts";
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
        summary: `Private key of the cluster CA cannot be read on ${formatNameList(unreadable.hosts)}`,
        meaning:
          "These hosts cannot issue or renew their API certificates, and clients reject a host without a valid one. Existing certificates expire within 90 days.",
        remedy:
          "Restore your backup of `login-keys` to the data directory of any host. If you have no backup, create a new CA, which all clients must then trust:",
        command: "muster ca renew",
      },
    ];
  const older = authority.forAll === true ? null : hostsReporting(context, "certificate_older");
  if (older === null) return [];
  return [
    {
      ...older,
      kind: "certificate_self_signed",
      summary: `Certificates from before the upgrade are still in use on ${formatNameList(older.hosts)}`,
      meaning:
        "Clients that trust these certificates keep working. Clients that trust only the cluster CA reject these hosts.",
      remedy:
        "First add the CA certificate that `muster ca` prints to the trust store of every client. Then switch these hosts to the CA:",
      command: "muster ca extend",
    },
  ];
}

/** Reports a CA that expires, and a renewal that waits for its switch. */
export function renewalIssues({ registry, now, validityOf }: IssueContext): DetectedIssue[] {
  const { authority, nextAuthority: next } = registry.cluster ?? {};
  const about = { subject: "", hosts: [] };
  const finish = {
    remedy: "Give every client, and every secret that holds the CA, the output of `muster ca`. Then switch:",
    command: "muster ca switch",
  };
  const validity = (authority && validityOf?.(authority.certificate)) ?? null;
  const expiry = validity && expiryOf("authority", validity, now);
  const issues: DetectedIssue[] = [];
  if (validity !== null && expiry !== null) {
    const isExpired = expiry === "expired";
    issues.push({
      ...about,
      kind: `authority_${expiry}`,
      since: isExpired ? validity.notAfter : null,
      summary: `Cluster CA ${isExpired ? "expired" : "expires"} at ${isoSeconds(epochMs(validity.notAfter))}`,
      meaning: `Clients ${isExpired ? "reject" : "will reject"} the API, and databases with TLS ${isExpired ? "are" : "will be"} unreachable.`,
      remedy: `Start a renewal. For a CA of your own, use \`muster ca set --overlap\` instead:`,
      command: "muster ca renew --overlap",
      ...(next && finish),
    });
  }
  if (next !== undefined)
    issues.push({
      ...about,
      kind: "authority_renewal_pending",
      since: next.createdAt,
      summary: "A renewal of the cluster CA is pending",
      meaning: "The current CA still issues all certificates. `muster ca cancel` discards the next one.",
      ...finish,
    });
  return issues;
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
        summary: `Cluster CA is not permitted to sign these names of host ${name}: ${why}`,
        meaning: "Clients that trust the CA reject the host under these names.",
        remedy:
          "Change api_listen and api_advertise to names that the CA permits, or install a CA that permits the current names. To see the CA's name constraints:",
        command: "muster ca | openssl x509 -noout -ext nameConstraints",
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
