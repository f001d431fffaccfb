import { expect, test } from "vitest";

import { renewalIssues } from "#shared/issues/certificate-authority.ts";
import { NOTICE_DAYS } from "#shared/issues/expiry.ts";
import { loginTokenIssues } from "#shared/issues/login-tokens.ts";
import type { IssueContext } from "#shared/issues/rule-types.ts";
import { loginOf } from "#shared/registry/permissions.ts";
import type { User } from "#shared/registry/records/user.ts";
import { withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { readPage } from "#test/support/manual/doc-commands.ts";

const DAY_MS = 86_400_000;

function tokenIssuesOn(day: number, ...tokens: readonly (readonly [note: string, days: number])[]) {
  const log = withReplicaSet(["a"]);
  const [owner] = [...log.state.users.values()] as [User];
  const fields = { keys: { stored_key: "", server_key: "" }, user: owner.name, login: loginOf(owner) };
  for (const [i, [note, days]] of tokens.entries())
    log.must({ type: "login_token.issue", ...fields, id: `t${i}`, note, ttl_ms: days * DAY_MS });
  const context = { registry: log.state, now: log.state.at + day * DAY_MS };
  return loginTokenIssues(context as IssueContext).map(({ kind, subject }) => `${subject} ${kind}`);
}

test.each([
  [90, 75, []],
  [90, 77, ["t0 login_token_expiring"]],
  [90, 91, ["t0 login_token_expired"]],
  [90, 98, []],
  [9, 5, []],
  [9, 7, ["t0 login_token_expiring"]],
  [1, 0.9, []],
  [1, 2, []],
])("a token for %i days has on day %d the issues %j", (days, day, expected) => {
  expect(tokenIssuesOn(day, ["ci", days])).toEqual(expected);
});

test("only a later token with the same note ends a token's warning", () => {
  expect(tokenIssuesOn(80, ["ci", 90], ["ci", 200])).toEqual([]);
  expect(tokenIssuesOn(80, ["ci", 90], ["other", 200])).toEqual(["t0 login_token_expiring"]);
});

test("the CA warns early enough for an overlap, and the remedy follows the renewal's steps", () => {
  const log = withReplicaSet(["a"]);
  log.must({ type: "authority.set", certificate: "old", key: "k" });
  const validityOf = () => ({ notBefore: 0, notAfter: 1000 * DAY_MS });
  const on = (day: number) =>
    renewalIssues({ registry: log.state, now: day * DAY_MS, validityOf } as unknown as IssueContext).map(
      ({ kind, command }) => `${kind}: ${command}`,
    );
  expect(on(909)).toEqual([]);
  expect(on(911)).toEqual(["authority_expiring: muster ca renew --overlap"]);
  log.must({ type: "authority.prepare", certificate: "new", key: "l", instead_of: null });
  expect(on(1001)).toEqual([
    "authority_expired: muster ca switch",
    "authority_renewal_pending: muster ca switch",
  ]);
});

test.each([
  ["certificate_expiring", NOTICE_DAYS.certificate],
  ["site_certificate_expiring", NOTICE_DAYS.certificate],
  ["authority_expiring", NOTICE_DAYS.authority],
  ["login_token_expiring", NOTICE_DAYS.loginToken],
])("the manual says that %s comes %i days before", (kind, days) => {
  expect(readPage("EXPIRY")).toContain(`\`${kind}\` comes ${days} days before`);
});
