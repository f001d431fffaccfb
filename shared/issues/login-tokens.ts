import { shellQuote } from "#shared/lib/human-readable-format.ts";
import { isoSeconds } from "#shared/lib/time.ts";
import { scriptTokensOf } from "#shared/registry/queries/script-tokens.ts";

import { expiryOf } from "./expiry.ts";
import type { DetectedIssue, IssueContext } from "./rule-types.ts";

const DAY_MS = 86_400_000;
/** A token that lives no longer than this was made for one job, and is meant to expire. */
const ONE_JOB_MS = DAY_MS;
/** How long an expired token stays an issue. By then its script was repaired, or is not needed. */
const EXPIRED_ISSUE_MS = 7 * DAY_MS;

/**
 * Reports script tokens that expire and have no successor: a later token of the same user with the same note. The note
 * is not shown, because only its owner and administrators may read it.
 */
export function loginTokenIssues({ registry, now }: IssueContext): DetectedIssue[] {
  const lasting = scriptTokensOf(registry).filter((one) => one.expiresAt - one.createdAt > ONE_JOB_MS);
  const byPurpose = Map.groupBy(lasting, ({ user, note }) => JSON.stringify([user, note]));
  return [...byPurpose.values()].flatMap((tokens): DetectedIssue[] => {
    const { id, user, createdAt, expiresAt } = tokens.reduce((a, b) => (b.expiresAt > a.expiresAt ? b : a));
    const expiry = expiryOf("loginToken", { notBefore: createdAt, notAfter: expiresAt }, now);
    if (expiry === null || now > expiresAt + EXPIRED_ISSUE_MS) return [];
    const isExpired = expiry === "expired";
    return [
      {
        kind: `login_token_${expiry}`,
        subject: id,
        hosts: [],
        since: isExpired ? expiresAt : null,
        summary: `Login token ${id} of user ${user} ${isExpired ? "expired" : "expires"} at ${isoSeconds(expiresAt)}`,
        meaning: `The script that uses it ${isExpired ? "is" : "will be"} refused. \`muster users tokens\` shows its note.`,
        remedy: `If no script needs it, run \`muster users tokens revoke ${id}\`. Otherwise give the script a new token with the same note:`,
        command: `muster users tokens create ${shellQuote(user)} --note NOTE`,
      },
    ];
  });
}
