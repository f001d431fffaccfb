import { acmeAccountOf } from "#shared/registry/queries/site-certificates.ts";
import type { AcmeAccount, SiteCertificate } from "#shared/registry/records/site-certificate.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { ChallengeHosts } from "./challenge-hosts.ts";
import { nextAttemptAt } from "./order-schedule.ts";
import { acmeSettingsOf } from "./settings.ts";

const ATTEMPTS_MAX = 2;
/** How long orders wait for the remaining hosts once one serves challenges. */
const CHALLENGE_WAIT_MS = 20_000;

type State = Readonly<RegistryState>;

/** Returns the account with which the cluster may contact its CA, or null if it may not or has none for that CA. */
export function usableAccountOf(state: State): AcmeAccount | null {
  const [account, { acceptsTerms, directory }] = [acmeAccountOf(state), acmeSettingsOf(state)];
  return acceptsTerms && account?.directory === directory ? account : null;
}

export function needsNewAccount(state: State, isLost: (ciphertext: string) => boolean): boolean {
  const account = usableAccountOf(state);
  if (account !== null && !isLost(account.ciphertext)) return false;
  return acmeSettingsOf(state).acceptsTerms && state.siteCertificates.values().some(({ isUsed }) => isUsed);
}

/** Returns the records whose attempts may start beside those in `running`. Those that expire first go first. */
export function dueOrders(
  { siteCertificates }: State,
  account: AcmeAccount,
  now: number,
  running: Pick<ReadonlySet<string>, "has" | "size">,
): SiteCertificate[] {
  // The first order registers the account, which two requests must not do at once.
  const limit = account.ordersRefilledAt === 0 ? 1 : ATTEMPTS_MAX;
  return [...siteCertificates.values()]
    .filter((record) => record.isUsed && !running.has(record.name) && nextAttemptAt(record, account) <= now)
    .toSorted((a, b) => urgencyOf(a) - urgencyOf(b))
    .slice(0, Math.max(0, limit - running.size));
}

const urgencyOf = ({ issued, changedAt }: SiteCertificate): number => issued?.expiresAt ?? changedAt;

/** `waitedMs` is how long some hosts have served challenges and others have not. */
export function mayValidate({ serving, lacking }: ChallengeHosts, waitedMs: number): boolean {
  return serving > 0 && (lacking.length === 0 || waitedMs >= CHALLENGE_WAIT_MS);
}
