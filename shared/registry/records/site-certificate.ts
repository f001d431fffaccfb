import { Type, type Static } from "typebox";

import { Count, Id, Timestamp } from "./shared-field-schemas.ts";

// What the cluster has obtained by ACME (RFC 8555). Each `ciphertext` is PEM in base64, encrypted like a secret.

export const ACME_ACCOUNT_ID = "account";

/** The cluster's only account. Another directory replaces it. */
export const AcmeAccount = Type.Object({
  id: Id,
  /** The URL of the CA's directory. */
  directory: Id,
  /** The JWK thumbprint of the account's key (RFC 7638), in base64url. */
  thumbprint: Id,
  /** The account's key. */
  ciphertext: Id,
  /** When `ORDER_LIMIT` has all its tokens again. */
  ordersRefilledAt: Count,
  /** Set once the account is to be deactivated and replaced. `failure` is why the last attempt has failed. */
  leak: Type.Optional(Type.Object({ failure: Type.Optional(Type.String()) })),
  /** Why the leaked account before this one could not be deactivated. */
  deactivationFailure: Type.Optional(Type.Object({ at: Timestamp, reason: Type.String() })),
});
export type AcmeAccount = Readonly<Static<typeof AcmeAccount>>;

export const SiteCertificate = Type.Object({
  /** The only host name in the certificate. */
  name: Id,
  /** When a site began to need the certificate, or the last site ceased to. */
  changedAt: Timestamp,
  isUsed: Type.Boolean(),
  /** The number of attempts that have ended. A deposed leader's late result carries an older one. */
  attempt: Count,
  /** When `VALIDATION_LIMIT` has all its tokens again. */
  validationsRefilledAt: Count,
  /** The certificate in use: its chain and its key. */
  issued: Type.Optional(
    Type.Object({
      ciphertext: Id,
      directory: Id,
      obtainedAt: Timestamp,
      expiresAt: Timestamp,
      /** When the CA wants it renewed (RFC 9773), as the leader learned at `at`. */
      window: Type.Optional(Type.Object({ start: Type.Integer(), end: Type.Integer(), at: Timestamp })),
      /** Set once it is to be replaced, whatever its age. */
      replacement: Type.Optional(Type.Object({ at: Timestamp, revokes: Type.Boolean() })),
      /** Why the certificate before it was not revoked, although that was requested. */
      revocationFailure: Type.Optional(Type.String()),
    }),
  ),
  /** Set while no member can decrypt `issued`. It stays until it is replaced, since an operator may restore the key. */
  isKeyLost: Type.Optional(Type.Literal(true)),
  /** The current account's unfinished order, with the key for it. Both are stored before the CA may issue anything. */
  order: Type.Optional(Type.Object({ ciphertext: Id, url: Id })),
  /** The current account's last attempt, if it failed. */
  failure: Type.Optional(
    Type.Object({
      at: Timestamp,
      /** How many attempts have failed in a row. */
      count: Count,
      reason: Type.String(),
      /** The time that the CA named in `Retry-After`, or 0. */
      retryAfter: Count,
      /** Whether an operator has asked for another attempt since. */
      isRetryRequested: Type.Boolean(),
    }),
  ),
});
export type SiteCertificate = Readonly<Static<typeof SiteCertificate>>;

/** The contexts bind each ciphertext to its purpose. None equals a secret's. */
export const ACCOUNT_CONTEXT = "acme account";
export const certificateContext = (name: string, part: "issued" | "order"): string => `acme ${part} ${name}`;
