import { Type, type Static } from "typebox";

import { At, Count, Id } from "#shared/registry/records/fields.ts";
import { Origin } from "#shared/registry/records/origin.ts";

/**
 * How a password is kept (SCRAM, RFC 5802 §3, with scrypt, RFC 7914, in place of PBKDF2). It serves both Basic
 * authentication and the join protocol, and does not tell the password. Binary values in base64.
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

/** The level that the role `operator` came with. */
export const OPERATORS_SINCE = 3;

/** The mightiest first. */
export const UserRole = Type.Enum(["admin", "operator", "viewer"]);

export const User = Type.Object({
  uid: Count,
  /** What they log in with; Redis Enterprise calls it email. */
  name: Id,
  role: UserRole,
  verifier: PasswordVerifier,
  createdAt: At,
  /** When the password was last set. */
  passwordAt: At,
  displayName: Type.String(),
  emailAlerts: Type.Boolean(),
  /** Who last gave this user a password or a higher role. Absent: nobody else, or nobody knows. */
  from: Type.Optional(Origin),
});
export type User = Readonly<Static<typeof User>>;

/**
 * A user as of one login. It ends when the user is deleted, for a new one of the same name has another uid, and when the password is set,
 * for each time it is kept with a new salt.
 */
export const Login = Type.Object({ uid: Count, salt: PasswordVerifier.properties.salt });
export type Login = Static<typeof Login>;
