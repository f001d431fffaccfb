import { nextTokenAt } from "#shared/lib/rate-limit-schedule.ts";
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

/** The life counts from when the cluster got the certificate, since CAs backdate its start. */
export function renewalTimeOf({ obtainedAt, expiresAt }: Issued): number {
  const lifeMs = expiresAt - obtainedAt;
  return Math.round(obtainedAt + lifeMs * (lifeMs < SHORT_LIFE_MS ? 1 / 2 : 2 / 3));
}

export function readableCertificateOf({ issued, isKeyLost }: SiteCertificate): Issued | undefined {
  return isKeyLost === true ? undefined : issued;
}

/** Returns from when a name needs a new certificate from the CA at `directory`; 0 if it has none from there. */
export function dueTimeOf(record: SiteCertificate, directory: string): number {
  const issued = readableCertificateOf(record);
  return issued?.directory === directory ? renewalTimeOf(issued) : 0;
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
