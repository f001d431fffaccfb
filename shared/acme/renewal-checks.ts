import { storesRenewalWindows } from "#shared/registry/level-6/readers.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { readableCertificateOf } from "./order-schedule.ts";

// When the leader asks the CA for its renewal information (RFC 9773, section 4.3).

const CHECK_MS_MIN = 60_000;
/** This bounds how long a revoked certificate goes unnoticed. */
const CHECK_MS_MAX = 6 * 3_600_000;
const FAILED_CHECK_MS = 1_800_000;

/** Returns the served certificates about which the CA at `directory` can say something that matters. */
export function watchedCertificates(state: Readonly<RegistryState>, directory: string, now: number) {
  if (!storesRenewalWindows(state)) return [];
  return [...state.siteCertificates.values()].flatMap((record) => {
    const issued = readableCertificateOf(record);
    const isWatched = record.isUsed && issued?.directory === directory && issued.expiresAt > now;
    return isWatched && issued.replacement === undefined ? { name: record.name, issued } : [];
  });
}

/** `retryAfter` is the time that the CA has named, 0 if it has named none, and null if the check has failed. */
export function nextCheckAt(retryAfter: number | null, now: number): number {
  if (retryAfter === null) return now + FAILED_CHECK_MS;
  return Math.min(Math.max(retryAfter || Infinity, now + CHECK_MS_MIN), now + CHECK_MS_MAX);
}
