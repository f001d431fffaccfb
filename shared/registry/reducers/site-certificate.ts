import { Type } from "typebox";

import { byText } from "#shared/lib/canonical-json.ts";
import { takeToken } from "#shared/lib/rate-limit-schedule.ts";
import {
  ACME_REASON_CHARS_MAX,
  ACME_URL_CHARS_MAX,
  ORDER_LIMIT,
  SITE_CERTIFICATES_MAX,
  VALIDATION_LIMIT,
} from "#shared/registry/limits.ts";
import { acmeAccountOf, challengeThumbprintOf } from "#shared/registry/queries/site-certificates.ts";
import { Count, Timestamp } from "#shared/registry/records/shared-field-schemas.ts";
import { ACME_ACCOUNT_ID, type SiteCertificate } from "#shared/registry/records/site-certificate.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { rule } from "./define-command.ts";
import { done, recordDeleted, recordSet, refuse, type Touched } from "./result-types.ts";
import { Ciphertext } from "./secret.ts";

const Name = Type.String({ minLength: 1, maxLength: 253 });
const Names = Type.Array(Name, { maxItems: SITE_CERTIFICATES_MAX });
const Url = Type.String({ minLength: 1, maxLength: ACME_URL_CHARS_MAX });
/** Load balancers put it into their configuration. */
const Thumbprint = Type.String({ pattern: "^[\\w-]{43}$" });
/**
 * Identifies an attempt to obtain a certificate. `at` is the leader's clock, with which the schedule is compared: log
 * time stays ahead for good once a leader's clock has been.
 */
const ATTEMPT = { name: Name, attempt: Count, thumbprint: Thumbprint, at: Timestamp };

/** Replaces the account, and discards its orders and failures. Certificates stay in use until they are replaced. */
const setAccount = rule(
  {
    directory: Url,
    thumbprint: Thumbprint,
    ciphertext: Ciphertext,
    instead_of: Type.Union([Thumbprint, Type.Null()]),
  },
  (state, { directory, thumbprint, ciphertext, instead_of }) => {
    if (challengeThumbprintOf(state) !== instead_of)
      return refuse("precondition_failed", { what: "the ACME account" });
    const account = { id: ACME_ACCOUNT_ID, directory, thumbprint, ciphertext, ordersRefilledAt: 0 };
    state.acmeAccounts.set(account.id, account);
    const cleared = [...state.siteCertificates.values()]
      .filter(({ order, failure }) => order !== undefined || failure !== undefined)
      .toSorted((a, b) => byText(a.name, b.name))
      .map(({ order: _order, failure: _failure, ...rest }) =>
        store(state, { ...rest, validationsRefilledAt: 0 }),
      );
    return done([recordSet("acmeAccounts", account.id), ...cleared]);
  },
);

/** Records which names sites need. It adds no more than the table has room for. */
const trackNames = rule(
  { used: Names, unused: Names, dropped: Names, at: Timestamp },
  (state, { used, unused, dropped, at }) => {
    const { siteCertificates: records } = state;
    const touched: Touched[] = [];
    for (const name of dropped)
      if (records.delete(name)) touched.push(recordDeleted("siteCertificates", name));
    for (const name of unused) {
      const record = records.get(name);
      if (record?.isUsed === true) touched.push(store(state, { ...record, isUsed: false, changedAt: at }));
    }
    for (const name of used) {
      const record = records.get(name);
      if (record === undefined ? records.size >= SITE_CERTIFICATES_MAX : record.isUsed) continue;
      const base = record ?? { name, attempt: 0, validationsRefilledAt: 0 };
      touched.push(store(state, { ...base, isUsed: true, changedAt: at }));
    }
    return done(touched);
  },
);

/** Records whether the key that decrypts a name's certificate or order is lost. Such an order cannot be finalized. */
const markKey = rule({ name: Name, is_lost: Type.Boolean() }, (state, { name, is_lost }) => {
  const record = state.siteCertificates.get(name);
  if (record === undefined) return done([]);
  const { isKeyLost: _isKeyLost, ...found } = record;
  const { order: _order, ...withoutOrder } = found;
  return done([store(state, is_lost ? { ...withoutOrder, isKeyLost: true } : found)]);
});

/** Records a new order. If two leaders have each placed one, only the first is accepted, and so finalized. */
const recordOrder = rule(
  { ...ATTEMPT, url: Url, ciphertext: Ciphertext },
  (state, { url, ciphertext, at, ...attempt }) => {
    const { account, record } = currentAttempt(state, attempt) ?? {};
    if (account === undefined || record === undefined || record.order !== undefined) return outdated(attempt);
    const ordersRefilledAt = takeToken(ORDER_LIMIT, account.ordersRefilledAt, at);
    state.acmeAccounts.set(account.id, { ...account, ordersRefilledAt });
    const ordered = store(state, { ...record, order: { ciphertext, url } });
    return done([recordSet("acmeAccounts", account.id), ordered]);
  },
);

const recordCertificate = rule(
  { ...ATTEMPT, ciphertext: Ciphertext, expires_at: Timestamp },
  (state, { ciphertext, expires_at, at, ...attempt }) => {
    const current = currentAttempt(state, attempt);
    if (current === null) return outdated(attempt);
    const { order: _order, failure: _failure, isKeyLost: _isKeyLost, ...rest } = current.record;
    const issued = {
      ciphertext,
      directory: current.account.directory,
      obtainedAt: at,
      expiresAt: expires_at,
    };
    return done([store(state, { ...rest, attempt: rest.attempt + 1, issued })]);
  },
);

/** Unless the order has ended, the next attempt resumes it. One that has ended counts as a failed validation. */
const recordFailure = rule(
  {
    ...ATTEMPT,
    reason: Type.String({ maxLength: ACME_REASON_CHARS_MAX }),
    retry_after: Count,
    has_order_ended: Type.Boolean(),
  },
  (state, { reason, retry_after, has_order_ended, at, ...attempt }) => {
    const record = currentAttempt(state, attempt)?.record;
    if (record === undefined) return outdated(attempt);
    const { order: _order, ...rest } = record;
    const validationsRefilledAt = takeToken(VALIDATION_LIMIT, record.validationsRefilledAt, at);
    const count = (record.failure?.count ?? 0) + 1;
    const failed = {
      ...(has_order_ended ? { ...rest, validationsRefilledAt } : record),
      attempt: record.attempt + 1,
      failure: { at, count, reason, retryAfter: retry_after, isRetryRequested: false },
    };
    return done([store(state, failed)]);
  },
);

const requestRetry = rule({ name: Name }, (state, { name }) => {
  const record = state.siteCertificates.get(name);
  if (record?.failure === undefined || record.failure.isRetryRequested) return done([]);
  return done([store(state, { ...record, failure: { ...record.failure, isRetryRequested: true } })]);
});

/** Replaces the ciphertext `from` after a key rotation, if the name's record, or without a name the account, has it. */
const reencrypt = rule(
  { name: Type.Union([Name, Type.Null()]), from: Ciphertext, to: Ciphertext },
  (state, { name, from, to: ciphertext }) => {
    const account = acmeAccountOf(state);
    if (name === null && account?.ciphertext === from) {
      state.acmeAccounts.set(account.id, { ...account, ciphertext });
      return done([recordSet("acmeAccounts", account.id)]);
    }
    const record = state.siteCertificates.get(name ?? "");
    if (record?.issued?.ciphertext === from)
      return done([store(state, { ...record, issued: { ...record.issued, ciphertext } })]);
    if (record?.order?.ciphertext === from)
      return done([store(state, { ...record, order: { ...record.order, ciphertext } })]);
    return done([]);
  },
);

function currentAttempt(
  state: RegistryState,
  { name, attempt, thumbprint }: { name: string; attempt: number; thumbprint: string },
) {
  const [account, record] = [acmeAccountOf(state), state.siteCertificates.get(name)];
  return account?.thumbprint === thumbprint && record?.attempt === attempt ? { account, record } : null;
}

const outdated = ({ name }: { name: string }) =>
  refuse("precondition_failed", { what: `the certificate of ${name}` });

function store(state: RegistryState, record: SiteCertificate): Touched {
  state.siteCertificates.set(record.name, record);
  return recordSet("siteCertificates", record.name);
}

export const siteCertificateRules = {
  "acme.set_account": setAccount,
  "acme.track_names": trackNames,
  "acme.mark_key": markKey,
  "acme.ordered": recordOrder,
  "acme.issued": recordCertificate,
  "acme.failed": recordFailure,
  "acme.retry": requestRetry,
  "acme.reencrypt": reencrypt,
};
