import { Type, type Static } from "typebox";

import { PASSWORD_CHARS_MAX } from "#shared/lib/limits.ts";

// What a user has made, and taking it back: under /muster/v1/users/{name}.

const Since = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });
const Nullable = <S extends Type.TSchema>(schema: S) => Type.Union([schema, Type.Null()]);

const Deed = Type.Object({
  /** `password`: a user who was there before, and has a password or the role of an administrator from them. `token`: an unused join token. */
  kind: Type.Enum(["user", "password", "receiver", "token", "job", "member"]),
  /** By which the other paths of the API know it. */
  id: Type.String(),
  name: Type.String(),
  /** The user themselves, or somebody whom they had let in; null: nobody knows who made this user. */
  by: Nullable(Type.String()),
  at_ms: Type.Integer(),
});
export type Deed = Static<typeof Deed>;

/** GET made?since_ms=…, in the order of time. `role`: null when there is no such user any more. */
export const Deeds = Type.Object({
  user: Type.String(),
  role: Nullable(Type.Enum(["admin", "operator", "viewer"])),
  made: Type.Array(Deed),
});
export type Deeds = Static<typeof Deeds>;

export const DeedsQuery = Type.Object({ since_ms: Since });

/** POST revoke. `password`: another one for the user, if there is still one. */
export const Revocation = Type.Object({
  since_ms: Since,
  password: Type.Optional(Type.String({ maxLength: PASSWORD_CHARS_MAX })),
});

/** What of it was taken back, and what an administrator has to look at. */
export const Revoked = Type.Object({
  user: Type.String(),
  taken_back: Type.Array(Deed),
  left: Type.Array(Deed),
});
export type Revoked = Static<typeof Revoked>;
