import { certificateStatusesOf, type SiteCertificateStatus } from "#shared/acme/certificate-status.ts";
import { ACCEPT_TERMS_COMMAND } from "#shared/acme/settings.ts";
import { formatNameList, shellQuote } from "#shared/lib/human-readable-format.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";

import { expiryOf } from "./expiry.ts";
import { retryCertificate } from "./remedies.ts";
import { isRegistryStale, type DetectedIssue, type IssueContext } from "./rule-types.ts";

/** How long an order that has not failed may take before it is an issue. */
const ORDER_MS_MAX = 120_000;

const MEANINGS = {
  site_certificate_missing: "Clients cannot connect by HTTPS until there is one.",
  site_certificate_expired: "Clients that verify the certificate reject the site.",
  site_certificate_expiring: "Clients that verify the certificate will reject the site.",
};
type Kind = keyof typeof MEANINGS;

/** Reports missing and expiring certificates of sites. Names with the same secret or the same obstacle share an issue. */
export function siteCertificateIssues(context: IssueContext): DetectedIssue[] {
  const { now, secretExpiry = () => null } = context;
  // Another host may have recorded a renewal, and the cause has an issue of its own.
  const isStale = isRegistryStale(context.consensus);
  const found = certificateStatusesOf(context, now, secretExpiry).flatMap((status) => {
    const kind = kindOf(status, now);
    return kind === null || (isStale && kind !== "site_certificate_expired") ? [] : { kind, ...status };
  });
  const groups = Map.groupBy(found, ({ kind, name, secret, obstacle }) =>
    [kind, secret, obstacle?.kind === "failure" ? name : obstacle?.kind].join("/"),
  );
  return [...groups.values()].flatMap((all) => {
    const [first] = all.toSorted((a, b) => (a.expiresAt ?? 0) - (b.expiresAt ?? 0));
    return first === undefined ? [] : issueOf(first, formatNameList(all.map(({ name }) => name)), now);
  });
}

function kindOf({ secret, expiresAt, dueAt, obstacle }: SiteCertificateStatus, now: number): Kind | null {
  const expiry = expiryOf("certificate", { notAfter: expiresAt ?? Infinity }, now);
  if (expiry === "expired" || secret !== null) return expiry && `site_certificate_${expiry}`;
  // Load balancers need a moment to serve the challenges of a new account.
  const isStuck = obstacle !== undefined && obstacle.kind !== "challenge";
  if (!isStuck && now - (dueAt ?? now) < ORDER_MS_MAX) return null;
  return expiresAt === null ? "site_certificate_missing" : "site_certificate_expiring";
}

function issueOf(status: SiteCertificateStatus & { kind: Kind }, names: string, now: number): DetectedIssue {
  const { kind, name, secret, expiresAt, obstacle } = status;
  const isExpired = kind === "site_certificate_expired";
  const state =
    expiresAt === null
      ? `There is no certificate for ${names}`
      : `Certificate of ${names} ${isExpired ? "expired" : "expires"} at ${isoSeconds(epochMs(expiresAt))}`;
  const cause = obstacle && `${expiresAt === null ? "" : " and cannot be renewed"}: ${obstacle.reason}`;
  return {
    kind,
    subject: secret ?? name,
    hosts: [],
    since: isExpired ? expiresAt : null,
    summary: `${state}${cause ?? ""}`,
    meaning: MEANINGS[kind],
    ...remedyOf(status, now),
  };
}

function remedyOf(
  { name, secret, obstacle, nextAttemptAt }: SiteCertificateStatus,
  now: number,
): Pick<DetectedIssue, "remedy" | "command" | "action"> {
  if (secret !== null)
    return {
      remedy: "Store a new chain and its key in the secret. The load balancers take it at once:",
      command: `muster secrets set ${shellQuote(secret)} --file FILE`,
    };
  const next = `The next attempt is at ${isoSeconds(epochMs(nextAttemptAt ?? now))}.`;
  const command = "muster certificates";
  switch (obstacle?.kind) {
    case "terms":
      return { remedy: "muster contacts no CA until you accept its terms:", command: ACCEPT_TERMS_COMMAND };
    case "failure":
      return {
        remedy: `The name must lead to port 80 of the hosts. ${next} To try sooner after a fix:`,
        ...retryCertificate(name),
      };
    case "challenge":
      return { remedy: "A host needs haproxy, with port 80 free for it. Then check again:", command };
    case "account":
      return {
        remedy: "The leader keeps trying. Make sure that it can reach the CA, and check again:",
        command,
      };
    case "limit":
      return { remedy: "Remove sites, or give some a certificate from a secret. To list them:", command };
    case undefined:
      return { remedy: `Orders are paced to stay within the CA's limits. ${next} To follow them:`, command };
  }
}
