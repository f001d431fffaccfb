import { Type } from "typebox";

import { byText } from "#shared/lib/canonical-json.ts";
import { takeToken } from "#shared/lib/rate-limit-schedule.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import {
  ACME_REASON_CHARS_MAX,
  ACME_URL_CHARS_MAX,
  ORDER_LIMIT,
  SITE_CERTIFICATES_MAX,
  VALIDATION_LIMIT,
} from "#shared/registry/limits.ts";
import { acmeAccountOf, challengeThumbprintOf } from "#shared/registry/queries/site-certificates.ts";
import { Count, Timestamp } from "#shared/registry/records/shared-field-schemas.ts";
import {
  ACME_ACCOUNT_ID,
  type AcmeAccount,
  type SiteCertificate,
} from "#shared/registry/records/site-certificate.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { rule } from "./define-command.ts";
import { done, recordDeleted, recordSet, refuse, type Touched } from "./result-types.ts";
import { Ciphertext } from "./secret.ts";

const Name = Type.String({ minLength: 1, maxLength: 253 });
const Names = Type.Array(Name, { maxItems: SITE_CERTIFICATES_MAX });
const Url = Type.String({ minLength: 1, maxLength: ACME_URL_CHARS_MAX });
const Reason = Type.String({ maxLength: ACME_REASON_CHARS_MAX });
/** Load balancers put it into their configuration. */
const Thumbprint = Type.String({ pattern: "^[\\w-]{43}$" });
/**
 * Identifies an attempt to obtain a certificate. `at` is the leader's clock, with which the schedule is compared: log
 * time stays ahead for good once a leader's clock has been.
 */
const ATTEMPT = { name: Name, attempt: Count, thumbprint: Thumbprint, at: Timestamp };

/**
 * Replaces the account, and discards its orders and failures. Certificates stay in use until they are replaced, which a
 * change of the directory requests for all, even if it is changed back.
 */
const setAccount = rule(
  {
    directory: Url,
    thumbprint: Thumbprint,
    ciphertext: Ciphertext,
    instead_of: Type.Union([Thumbprint, Type.Null()]),
    deactivation_failure: Type.Optional(Reason),
  },
  (state, { directory, thumbprint, ciphertext, instead_of, deactivation_failure: reason }, { at }) => {
    if (challengeThumbprintOf(state) !== instead_of) return outdatedAccount();
    const isMove = acmeAccountOf(state)?.directory !== directory;
    const account = { id: ACME_ACCOUNT_ID, directory, thumbprint, ciphertext, ordersRefilledAt: 0 };
    const stored = storeAccount(state, {
      ...account,
      ...(reason !== undefined && { deactivationFailure: { at, reason } }),
    });
    const cleared = recordsOf(state)
      .filter(
        ({ order, failure, issued }) => (order ?? failure) !== undefined || (isMove && issued !== undefined),
      )
      .map(({ order: _order, failure: _failure, ...rest }) =>
        store(state, {
          ...(isMove ? withReplacement(rest, { at, revokes: false }) : rest),
          validationsRefilledAt: 0,
        }),
      );
    return done([stored, ...cleared]);
  },
);

const recordDeactivationFailure = rule(
  { thumbprint: Thumbprint, reason: Reason },
  (state, { thumbprint, reason }) => {
    const account = acmeAccountOf(state);
    if (account?.thumbprint !== thumbprint || account.leak === undefined) return outdatedAccount();
    return done([storeAccount(state, { ...account, leak: { failure: reason } })]);
  },
);

/**
 * Requests a new key for a name, or without one for the account and all names. An unfinished order is discarded, since
 * its key may have leaked too. A repeated request only ends the pause after a failure.
 */
const requestRenewal = rule(
  { name: Type.Union([Name, Type.Null()]), revokes: Type.Boolean() },
  (state, { name, revokes }, { at }) => {
    const records = recordsOf(state).filter((record) => name === null || record.name === name);
    if (name !== null && records.length === 0)
      return refuse("not_found", { what: `a certificate by ACME for ${name}` });
    const touched = records.map((record) => {
      const { order: _order, ...rest } = record;
      const { replacement } = record.issued ?? {};
      const isRepeated = replacement !== undefined && (replacement.revokes || !revokes);
      const requested = isRepeated
        ? record
        : { ...withReplacement(rest, { at, revokes }), attempt: record.attempt + 1 };
      const { failure } = record;
      return store(state, {
        ...requested,
        ...(failure && { failure: { ...failure, isRetryRequested: true } }),
      });
    });
    const account = name === null ? acmeAccountOf(state) : null;
    return done(account === null ? touched : [storeAccount(state, { leak: {}, ...account }), ...touched]);
  },
);

/** Records the CA's renewal window, unless the certificate has been replaced meanwhile. */
const recordWindow = rule(
  { name: Name, obtained_at: Timestamp, start: Type.Integer(), end: Type.Integer(), at: Timestamp },
  (state, { name, obtained_at, start, end, at }) => {
    const record = state.siteCertificates.get(name);
    if (record?.issued?.obtainedAt !== obtained_at || start >= end) return done([]);
    return done([store(state, { ...record, issued: { ...record.issued, window: { start, end, at } } })]);
  },
);

/** Discards the revoked certificate of a name without a site. */
const recordRevocation = rule(ATTEMPT, (state, attempt) => {
  const record = currentAttempt(state, attempt)?.record;
  if (record === undefined) return outdated(attempt);
  const { issued: _issued, failure: _failure, isKeyLost: _isKeyLost, ...rest } = record;
  return done([store(state, { ...rest, attempt: rest.attempt + 1 })]);
});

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
    const ordered = store(state, { ...record, order: { ciphertext, url } });
    return done([storeAccount(state, { ...account, ordersRefilledAt }), ordered]);
  },
);

const recordCertificate = rule(
  { ...ATTEMPT, ciphertext: Ciphertext, expires_at: Timestamp, revocation_failure: Type.Optional(Reason) },
  (state, { ciphertext, expires_at, revocation_failure: revocationFailure, at, ...attempt }) => {
    const current = currentAttempt(state, attempt);
    if (current === null) return outdated(attempt);
    const { order: _order, failure: _failure, isKeyLost: _isKeyLost, ...rest } = current.record;
    const issued = {
      ciphertext,
      directory: current.account.directory,
      obtainedAt: at,
      expiresAt: expires_at,
      ...(revocationFailure !== undefined && { revocationFailure }),
    };
    return done([store(state, { ...rest, attempt: rest.attempt + 1, issued })]);
  },
);

/** Unless the order has ended, the next attempt resumes it. One that has ended counts as a failed validation. */
const recordFailure = rule(
  {
    ...ATTEMPT,
    reason: Reason,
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
    if (name === null && account?.ciphertext === from)
      return done([storeAccount(state, { ...account, ciphertext })]);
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

const outdatedAccount = () => refuse("precondition_failed", { what: "the ACME account" });

function recordsOf({ siteCertificates }: RegistryState): SiteCertificate[] {
  return [...siteCertificates.values()].toSorted((a, b) => byText(a.name, b.name));
}

/** A revocation that is already requested stays so. */
function withReplacement(
  record: SiteCertificate,
  replacement: { at: EpochMs; revokes: boolean },
): SiteCertificate {
  const { issued } = record;
  return issued === undefined || issued.replacement?.revokes
    ? record
    : { ...record, issued: { ...issued, replacement } };
}

function storeAccount(state: RegistryState, account: AcmeAccount): Touched {
  state.acmeAccounts.set(account.id, account);
  return recordSet("acmeAccounts", account.id);
}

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
  "acme.renew": requestRenewal,
  "acme.suggested": recordWindow,
  "acme.revoked": recordRevocation,
  "acme.deactivation_failed": recordDeactivationFailure,
};
