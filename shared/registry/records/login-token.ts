import { Type, type Static } from "typebox";

import { Timestamp, Id } from "./shared-field-schemas.ts";
import { TokenKeys } from "./join-token.ts";
import { Login } from "./user.ts";

/** An expiring substitute for a user's name and password. Its secret is stored like a join token's. */
export const LoginToken = Type.Object({
  id: Id,
  keys: TokenKeys,
  user: Id,
  /** The user login that the token was issued for; the token is valid only as long as that login. */
  login: Login,
  createdAt: Timestamp,
  /** When the login token expires, in log time. */
  expiresAt: Timestamp,
  /** ID of the token that this one was derived from and ends with. Absent if issued for a password. */
  parent: Type.Optional(Id),
  /** Purpose of a script token. Absent for tokens of OpenStack clients. */
  note: Type.Optional(Type.String()),
});
export type LoginToken = Readonly<Static<typeof LoginToken>>;
