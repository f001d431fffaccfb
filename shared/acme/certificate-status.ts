import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { namesOf } from "#shared/model/https.ts";
import { SITE_CERTIFICATES_MAX } from "#shared/registry/limits.ts";
import { acmeAccountOf } from "#shared/registry/queries/site-certificates.ts";
import { certificateSourcesOf, sitesOf } from "#shared/registry/queries/sites.ts";
import type { Secret } from "#shared/registry/records/secret.ts";
import { challengeHostsOf, whyNoChallenges } from "./challenge-hosts.ts";
import { dueTimeOf, nextAttemptAt, readableCertificateOf, renewalTimeOf } from "./order-schedule.ts";
import { acmeSettingsOf, describeCa } from "./settings.ts";

/** Returns when the certificate in a secret expires, or null if this host cannot read one there. */
export type SecretExpiry = (secret: Secret) => number | null;

/** What keeps the cluster from getting a certificate that is due. */
interface Obstacle {
  readonly kind: "terms" | "account" | "limit" | "challenge" | "failure";
  readonly reason: string;
}

export interface SiteCertificateStatus {
  readonly name: string;
  /** The names of the scaling groups and instances that serve it. */
  readonly sites: readonly string[];
  /** Null for a certificate by ACME, which alone has the fields after `expiresAt`. */
  readonly secret: string | null;
  /** Null if there is no certificate. */
  readonly expiresAt: number | null;
  /** When the certificate is to be renewed, or since when there is none. */
  readonly dueAt?: number;
  readonly nextAttemptAt?: number;
  readonly obstacle?: Obstacle;
  /** Whether its replacement has been requested. */
  readonly isRenewing?: boolean;
  /** What a replacement after a leak has left undone. */
  readonly warnings?: readonly string[];
}

/** How long Let's Encrypt remembers that an account has validated a name. */
const AUTHORIZATION_MS = 30 * 86_400_000;

/** Describes the certificate of each host name of the sites. */
export function certificateStatusesOf(
  view: ClusterView,
  now: number,
  secretExpiry: SecretExpiry,
): SiteCertificateStatus[] {
  const sites = sitesOf(view.registry);
  if (sites.length === 0) return [];
  const served = sites.flatMap((site) => namesOf(site.https).map((name) => ({ name, site: site.name })));
  const byName = Map.groupBy(served, ({ name }) => name);
  const common = commonObstacle(view);
  return [...certificateSourcesOf(sites)]
    .toSorted(([a], [b]) => byText(a, b))
    .map(([name, secret]) => {
      const base = { name, secret, sites: (byName.get(name) ?? []).map(({ site }) => site) };
      if (secret === null) return { ...base, ...acmeStatus(view, name, now, common) };
      const stored = view.registry.secrets.get(secret);
      return { ...base, expiresAt: stored === undefined ? null : secretExpiry(stored) };
    });
}

function acmeStatus({ registry }: ClusterView, name: string, now: number, common: Obstacle | undefined) {
  const record = registry.siteCertificates.get(name);
  if (record === undefined) {
    const reason = `the cluster has the maximum of ${SITE_CERTIFICATES_MAX} certificates by ACME`;
    const isFull = registry.siteCertificates.size >= SITE_CERTIFICATES_MAX;
    const obstacle: Obstacle | undefined = isFull ? { kind: "limit", reason } : common;
    return { expiresAt: null, ...(obstacle && { obstacle }) };
  }
  const { directory } = acmeSettingsOf(registry);
  const issued = readableCertificateOf(record);
  const dueAt = issued === undefined ? record.changedAt : renewalTimeOf(issued);
  const { ordersRefilledAt = 0, deactivationFailure: active } = acmeAccountOf(registry) ?? {};
  const { revocationFailure: valid } = record.issued ?? {};
  const warnings = [
    ...(valid === undefined ? [] : [`the former certificate could not be revoked: ${valid}`]),
    ...(active === undefined || now > active.at + AUTHORIZATION_MS
      ? []
      : [`the former account could not be deactivated: ${active.reason}`]),
  ];
  const status = {
    expiresAt: issued?.expiresAt ?? null,
    dueAt,
    isRenewing: record.issued?.replacement !== undefined,
    warnings,
  };
  if (common !== undefined && dueTimeOf(record, directory) <= now) return { ...status, obstacle: common };
  const obstacle: Obstacle | undefined = record.failure && { kind: "failure", reason: record.failure.reason };
  const nextAt = Math.max(now, nextAttemptAt(record, { directory, ordersRefilledAt }));
  return { ...status, nextAttemptAt: nextAt, ...(obstacle && { obstacle }) };
}

function commonObstacle(view: ClusterView): Obstacle | undefined {
  const settings = acmeSettingsOf(view.registry);
  if (!settings.acceptsTerms)
    return { kind: "terms", reason: `the terms of service of ${describeCa(settings)} are not accepted` };
  const failure = acmeAccountOf(view.registry)?.leak?.failure;
  if (failure !== undefined)
    return { kind: "account", reason: `the former account is not deactivated yet: ${failure}` };
  const reason = whyNoChallenges(challengeHostsOf(view));
  return reason === null ? undefined : { kind: "challenge", reason };
}
