import { acmeAccountOf } from "#shared/registry/queries/site-certificates.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";
import { certificateSourcesOf, sitesOf } from "#shared/registry/queries/sites.ts";
import type { AcmeAccount, SiteCertificate } from "#shared/registry/records/site-certificate.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { ChallengeHosts } from "./challenge-hosts.ts";
import { nextAttemptAt } from "./order-schedule.ts";
import { ACCEPT_TERMS_COMMAND, acmeSettingsOf } from "./settings.ts";

const ATTEMPTS_MAX = 2;
/** How long orders wait for the remaining hosts once one serves challenges. */
const CHALLENGE_WAIT_MS = 20_000;

type State = Readonly<RegistryState>;

/** Returns the account with which the cluster may contact its CA, or null if it may not or has none for that CA. */
export function usableAccountOf(state: State): AcmeAccount | null {
  const [account, { acceptsTerms, directory }] = [acmeAccountOf(state), acmeSettingsOf(state)];
  return acceptsTerms && account?.directory === directory && account.leak === undefined ? account : null;
}

export function needsNewAccount(state: State, isLost: (ciphertext: string) => boolean): boolean {
  const account = usableAccountOf(state);
  if (account !== null && !isLost(account.ciphertext)) return false;
  const isNeeded =
    acmeAccountOf(state)?.leak !== undefined || state.siteCertificates.values().some(({ isUsed }) => isUsed);
  return acmeSettingsOf(state).acceptsTerms && isNeeded;
}

/** Returns the records whose attempts may start beside those in `running`. Those that expire first go first. A name without a site is due only for a revocation, which needs no validation. */
export function dueOrders(
  { siteCertificates }: State,
  account: AcmeAccount,
  now: number,
  running: Pick<ReadonlySet<string>, "has" | "size">,
  validates = true,
): SiteCertificate[] {
  // The first order registers the account, which two requests must not do at once.
  const limit = account.ordersRefilledAt === 0 ? 1 : ATTEMPTS_MAX;
  return [...siteCertificates.values()]
    .filter(({ isUsed, issued }) => (isUsed ? validates : issued?.replacement?.revokes === true))
    .filter((record) => !running.has(record.name) && nextAttemptAt(record, account) <= now)
    .toSorted((a, b) => urgencyOf(a) - urgencyOf(b))
    .slice(0, Math.max(0, limit - running.size));
}

/** Returns why the leader could not act on a request to renew a name's certificate, or all; null if it can. */
export function whyNoRenewal(state: State, name: string | null): string | null {
  const secret = name === null ? null : (certificateSourcesOf(sitesOf(state)).get(name) ?? null);
  if (secret !== null)
    return `its certificate is in the secret ${secret}; store a new one there, and have the issuer revoke the old one`;
  if (isRehearsal(state)) return "a rehearsal contacts no CA";
  return acmeSettingsOf(state).acceptsTerms
    ? null
    : `muster contacts no CA until you run \`${ACCEPT_TERMS_COMMAND}\``;
}

const urgencyOf = ({ issued, changedAt }: SiteCertificate): number => issued?.expiresAt ?? changedAt;

/** `waitedMs` is how long some hosts have served challenges and others have not. */
export function mayValidate({ serving, lacking }: ChallengeHosts, waitedMs: number): boolean {
  return serving > 0 && (lacking.length === 0 || waitedMs >= CHALLENGE_WAIT_MS);
}
