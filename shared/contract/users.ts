import { Type, type Static } from "typebox";

// The parts of /v1/users responses (docs/api/redis.md) that the CLI reads.

export const User = Type.Object({
  uid: Type.Integer(),
  /** The user's login name. */
  email: Type.String(),
  role: Type.String(),
  password_issue_date: Type.String(),
});
export type User = Static<typeof User>;

export const UserList = Type.Array(User);
