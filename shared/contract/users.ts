import { Type, type Static } from "typebox";

import { PASSWORD_CHARS_MAX } from "#shared/lib/limits.ts";
import { isoSeconds, type EpochMs } from "#shared/lib/time.ts";
import { USER_NAME_CHARS_MAX } from "#shared/registry/limits.ts";
import { DeployScope, UserRole } from "#shared/model/user-roles.ts";

const Password = Type.String({ maxLength: PASSWORD_CHARS_MAX });

export { objectsIn, UserRole, type DeployScope } from "#shared/model/user-roles.ts";

export const User = Type.Object({
  name: Type.String(),
  uid: Type.Integer(),
  role: UserRole,
  /** Set for a deployer. */
  deploys: Type.Optional(DeployScope),
  /** False for a user from a manifest, who cannot log in until a password is set. */
  has_password: Type.Boolean(),
  password_changed_at_ms: Type.Integer(),
  /** Stored for clients of the Redis Enterprise API. */
  display_name: Type.String(),
  email_alerts: Type.Boolean(),
});
export type User = Static<typeof User>;

export const UserList = Type.Object({ users: Type.Array(User) });
export type UserList = Static<typeof UserList>;

export const NewUser = Type.Object(
  {
    name: Type.String({ maxLength: USER_NAME_CHARS_MAX }),
    password: Password,
    role: Type.Optional(UserRole),
    deploys: Type.Optional(DeployScope),
  },
  { additionalProperties: false },
);
export const UserChange = Type.Partial(
  Type.Object({ password: Password, role: UserRole, deploys: DeployScope }),
  {
    additionalProperties: false,
  },
);

/** Uids of the closest Redis Enterprise roles, Admin and Cluster Viewer. The others are muster's own. */
export const ROLE_UIDS = { admin: 1, operator: 100, deployer: 101, viewer: 3 } as const;

/** A user as the Redis Enterprise API shows it, and as `muster users --json` does. */
export function toRedisEnterpriseUser(user: User) {
  return {
    uid: user.uid,
    email: user.name,
    name: user.display_name,
    role: user.role,
    role_uids: [ROLE_UIDS[user.role]],
    auth_method: "regular" as const,
    status: "active" as const,
    email_alerts: user.email_alerts,
    password_issue_date: isoSeconds(user.password_changed_at_ms as EpochMs),
  };
}
