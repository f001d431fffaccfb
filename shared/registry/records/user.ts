import { Type, type Static } from "typebox";

import { Timestamp, Count, Id } from "./shared-field-schemas.ts";
import { Provenance } from "./creator-chain.ts";
import { DeployScope, UserRole } from "#shared/model/user-roles.ts";

/**
 * Stored form of a password: a SCRAM verifier (RFC 5802 §3) with scrypt (RFC 7914) instead of PBKDF2. Serves both Basic
 * authentication and the join protocol without revealing the password. Binary values are base64.
 */
export const PasswordVerifier = Type.Object({
  kdf: Type.Literal("scrypt"),
  /** scrypt cost parameters: N (a power of two), r, p. */
  n: Type.Integer({ minimum: 1024, maximum: 1 << 20 }),
  r: Type.Integer({ minimum: 1, maximum: 32 }),
  p: Type.Integer({ minimum: 1, maximum: 16 }),
  salt: Type.String({ maxLength: 128 }),
  stored_key: Type.String({ maxLength: 128 }),
  server_key: Type.String({ maxLength: 128 }),
});
export type PasswordVerifier = Static<typeof PasswordVerifier>;

export const User = Type.Object({
  uid: Count,
  /** Login name; Redis Enterprise calls it `email`. */
  name: Id,
  role: UserRole,
  /** Set for a deployer, in the form of `storedScopeOf`. */
  deploys: Type.Optional(DeployScope),
  verifier: PasswordVerifier,
  createdAt: Timestamp,
  passwordAt: Timestamp,
  displayName: Type.String(),
  emailAlerts: Type.Boolean(),
  /** Who last gave this user a password, a higher role or more objects. Absent if no other user did, or if unknown. */
  from: Type.Optional(Provenance),
});
export type User = Readonly<Static<typeof User>>;

/**
 * Identifies a user's credentials at login time. Becomes invalid when the user is deleted (a recreated user has a new
 * uid) or the password is set (new salt).
 */
export const Login = Type.Object({ uid: Count, salt: PasswordVerifier.properties.salt });
export type Login = Static<typeof Login>;
