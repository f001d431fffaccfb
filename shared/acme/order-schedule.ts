import { nextTokenAt } from "#shared/lib/rate-limit-schedule.ts";
import { fnv1a52 } from "#shared/registry/fnv-hash.ts";
import { ORDER_LIMIT, VALIDATION_LIMIT } from "#shared/registry/limits.ts";
import type { AcmeAccount, SiteCertificate } from "#shared/registry/records/site-certificate.ts";

// When a certificate is ordered. Every input is in the registry, so a new leader keeps the schedule.

type Issued = NonNullable<SiteCertificate["issued"]>;
type Failure = NonNullable<SiteCertificate["failure"]>;

const MINUTE_MS = 60_000;
const DAY_MS = 86_400_000;
/** A certificate with a shorter life is renewed halfway, which leaves more time to repair a failure. */
const SHORT_LIFE_MS = 10 * DAY_MS;
/** The pauses after consecutive failures. Let's Encrypt never suspends a name that fails once a day. */
const PAUSES_MS = [1, 5, 15, 45, 120, 240, 480, 960].map((minutes) => minutes * MINUTE_MS);
const PAUSE_MS_MIN = 5000;
/** A CA that wants every certificate renewed at once gets no more than one order in this time. */
const SUGGESTED_AGE_MS_MIN = 60 * MINUTE_MS;
/** Whatever the CA suggests, the rest of a certificate's life remains to repair a failure. */
const SUGGESTED_SHARE_MAX = 0.9;

/** The life counts from when the cluster got the certificate, since CAs backdate its start. */
export function renewalTimeOf({ obtainedAt, expiresAt, window, replacement }: Issued): number {
  if (replacement !== undefined) return replacement.at;
  const lifeMs = expiresAt - obtainedAt;
  if (window === undefined) return Math.round(obtainedAt + lifeMs * (lifeMs < SHORT_LIFE_MS ? 1 / 2 : 2 / 3));
  // Any point of the window will do, as long as it differs between certificates, and not between leaders.
  const chosen = window.start + (fnv1a52(String(obtainedAt)) % (window.end - window.start));
  const earliest = Math.max(window.at, obtainedAt + Math.min(SUGGESTED_AGE_MS_MIN, lifeMs / 2));
  return Math.round(Math.min(Math.max(chosen, earliest), obtainedAt + lifeMs * SUGGESTED_SHARE_MAX));
}

export function readableCertificateOf({ issued, isKeyLost }: SiteCertificate): Issued | undefined {
  return isKeyLost === true ? undefined : issued;
}

/** Returns from when a name needs a new certificate from the CA at `directory`; 0 if it has none from there, or its replacement is requested. */
export function dueTimeOf(record: SiteCertificate, directory: string): number {
  const issued = readableCertificateOf(record);
  return issued?.directory === directory && issued.replacement === undefined ? renewalTimeOf(issued) : 0;
}

/** Returns the earliest time of the next attempt. The limits apply to new orders, not to resuming one. */
export function nextAttemptAt(
  record: SiteCertificate,
  { directory, ordersRefilledAt }: Pick<AcmeAccount, "directory" | "ordersRefilledAt">,
): number {
  const { failure, order } = record;
  const retryAt = failure === undefined ? 0 : retryTimeOf(failure, readableCertificateOf(record));
  if (order !== undefined) return retryAt;
  return Math.max(
    dueTimeOf(record, directory),
    retryAt,
    nextTokenAt(VALIDATION_LIMIT, record.validationsRefilledAt),
    nextTokenAt(ORDER_LIMIT, ordersRefilledAt),
  );
}

/** While a certificate is valid, a pause takes at most a quarter of the time that it has left. */
function retryTimeOf({ at, count, retryAfter, isRetryRequested }: Failure, issued?: Issued): number {
  const leftMs = issued !== undefined && issued.expiresAt > at ? issued.expiresAt - at : Infinity;
  const pauseMs = isRetryRequested ? 0 : Math.min(PAUSES_MS[count - 1] ?? DAY_MS, Math.round(leftMs / 4));
  return Math.max(at + Math.max(pauseMs, PAUSE_MS_MIN), retryAfter);
}
