import { Type, type Static } from "typebox";

import { PASSWORD_CHARS_MAX } from "#shared/lib/limits.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { UserRole } from "#shared/model/user-roles.ts";

// Schemas for listing and revoking what a user created, under /muster/v1/users/{name}.

const Since = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });

const UserArtifact = Type.Object({
  /** `password`: an existing account that this user gave a password, a higher role or objects to deploy. `token`: unused join token. */
  kind: Type.Enum(["user", "password", "receiver", "token", "job", "member"]),
  /** The ID that other API endpoints use for this user-created object. */
  id: Type.String(),
  name: Type.String(),
  /** The object's creator: the reviewed user, or one they gave access. Null for an account of unknown origin. */
  by: Nullable(Type.String()),
  at_ms: Type.Integer(),
});
export type UserArtifact = Static<typeof UserArtifact>;

/** GET made?since_ms=…: what a user created, chronologically. `role` is null if the user was deleted. */
export const Deeds = Type.Object({
  user: Type.String(),
  role: Nullable(UserRole),
  made: Type.Array(UserArtifact),
});
export type Deeds = Static<typeof Deeds>;

export const UserArtifactsQuery = Type.Object({ since_ms: Since });

/** Body of POST revoke, which revokes what a user created. `password`: their new one, if they still exist. */
export const Revocation = Type.Object({
  since_ms: Since,
  password: Type.Optional(Type.String({ maxLength: PASSWORD_CHARS_MAX })),
});

/** The revoked objects, and those left for an administrator to review. */
export const Revoked = Type.Object({
  user: Type.String(),
  taken_back: Type.Array(UserArtifact),
  left: Type.Array(UserArtifact),
});
export type Revoked = Static<typeof Revoked>;
