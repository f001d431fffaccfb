import { Type, type Static } from "typebox";

import { At, Id } from "#shared/registry/records/fields.ts";
import { TokenKeys } from "#shared/registry/records/token.ts";
import { Login } from "#shared/registry/records/user.ts";

/** Stands for a user's name and password until it expires. Its secret is kept as that of a join token. */
export const LoginToken = Type.Object({
  id: Id,
  keys: TokenKeys,
  user: Id,
  /** That it was given for, and with which it ends. */
  login: Login,
  createdAt: At,
  /** By the log's time. */
  expiresAt: At,
  /** Id of the token that it was made from, and with which it ends. Absent: it was made by a password. */
  parent: Type.Optional(Id),
  /** What a script has it for. Absent: it is of OpenStack's clients. */
  note: Type.Optional(Type.String()),
});
export type LoginToken = Readonly<Static<typeof LoginToken>>;
