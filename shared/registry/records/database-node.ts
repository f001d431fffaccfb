import { Type, type Static } from "typebox";

import { ENCRYPTED_LOGIN_CHARS_MAX } from "#shared/registry/limits.ts";
import { Count, Id } from "./shared-field-schemas.ts";

/** A database login encrypted with the cluster's key, which members hold outside the registry. */
export const EncryptedLogin = Type.Object({
  /** The user name of `login:password`, for callers who may not see passwords. Absent if there is no colon. */
  name: Type.Optional(Type.String()),
  /** The node that the login was encrypted for, if the registration has since moved to another node. */
  node: Type.Optional(Id),
  /** The encrypted login, in the format of agent/credentials/database-login-cipher.ts. */
  sealed: Type.String({ maxLength: ENCRYPTED_LOGIN_CHARS_MAX, pattern: "^[\\w.-]+$" }),
});
export type EncryptedLogin = Readonly<Static<typeof EncryptedLogin>>;

/** A login is a cleartext string if it was stored before the cluster had a login key. */
const Login = Type.Union([Type.String(), EncryptedLogin]);
export type StoredLogin = string | EncryptedLogin;

/** A registered database (Orchestrator API reference). `hostname` and `name` come from its detection. */
export const RegisteredNode = Type.Object({
  uuid: Id,
  zoneId: Count,
  uri: Id,
  user: Type.Optional(Login),
  replUser: Type.Optional(Login),
  /** Further logins and replaced passwords: see shared/databases/logins.ts. */
  extraLogins: Type.Optional(Login),
  cfg: Type.Record(Type.String(), Type.Unknown()),
  hostname: Id,
  name: Id,
});
export type RegisteredNode = Readonly<Static<typeof RegisteredNode>>;

/** A registered node with its logins decrypted. */
export interface DecryptedNode extends Omit<RegisteredNode, LoginField> {
  readonly user?: string;
  readonly replUser?: string;
  readonly extraLogins?: string;
}

/** Some of a replica's logins, in clear text. */
export type ReplicaLogins = Pick<DecryptedNode, "uuid" | LoginField>;

export type LoginField = "user" | "replUser" | "extraLogins";
export const LOGIN_FIELDS: readonly LoginField[] = ["user", "replUser", "extraLogins"];
