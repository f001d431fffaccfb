import { Type, type Static } from "typebox";

import type { OperationDetails } from "#agent/api/openapi/operation.ts";
import { changeUser, createUser, deleteUser, requireUser, toUserView } from "#agent/api/http/user-changes.ts";
import { toRedisEnterpriseUser } from "#shared/contract/users.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { PASSWORD_CHARS_MAX } from "#shared/lib/limits.ts";
import { USER_NAME_CHARS_MAX } from "#shared/registry/limits.ts";
import { usersByUid } from "#shared/registry/queries/users.ts";
import type { User } from "#shared/registry/records/user.ts";

import { NotAcceptable } from "./errors.ts";
import { READ, READ_USER, READ_USERS, WRITE, defineRoutes } from "./route-access.ts";
import { roleOf, CANONICAL_ROLES, RoleView } from "./user-roles.ts";
import { UserRole } from "#shared/model/user-roles.ts";

/** A user, without the password or its hash. */
export const UserView = Type.Object({
  uid: Type.Integer(),
  /** The login name. */
  email: Type.String(),
  name: Type.String(),
  role: UserRole,
  role_uids: Type.Array(Type.Integer()),
  auth_method: Type.Literal("regular"),
  status: Type.Literal("active"),
  email_alerts: Type.Boolean(),
  password_issue_date: Type.String(),
});

const UserPath = Type.Object({ uid: Type.String() });
const Login = Type.String({ maxLength: USER_NAME_CHARS_MAX });
const Password = Type.String({ maxLength: PASSWORD_CHARS_MAX });

const Fields = {
  name: Type.Optional(Type.String({ maxLength: USER_NAME_CHARS_MAX })),
  role: Type.Optional(Type.String({ maxLength: 64 })),
  role_uids: Type.Optional(Type.Array(Type.Integer(), { maxItems: 16 })),
  email_alerts: Type.Optional(Type.Boolean()),
  auth_method: Type.Optional(Type.String({ maxLength: 64 })),
};
const UserChanges = Type.Object({
  email: Type.Optional(Login),
  password: Type.Optional(Password),
  ...Fields,
});
const UserBody = Type.Object({ email: Login, password: Password, ...Fields });

/** A password change request. The old password is not required. `username` defaults to the caller. */
const NewPassword = Type.Object({ username: Type.Optional(Login), new_password: Password });

const EMPTY_RESPONSE: OperationDetails = { responses: { 200: {} } };

/** User routes. Any user may read; only administrators may write. */
export const userRoutes = defineRoutes("Users", (route, deps, app) => {
  const { queries } = deps;

  route("GET /v1/users", READ_USERS, { response: { 200: Type.Array(UserView) } })
    .describe("listUsers", "List users")
    .handle(async () => usersByUid(queries.registry).map(toUser));

  const one = { params: UserPath, response: { 200: UserView } };
  route("GET /v1/users/:uid", READ_USER, one)
    .describe("getUser", "Get a user by uid or login name")
    .handle(async ({ params }) => toUser(requireUser(queries, params.uid)));

  route("POST /v1/users", WRITE, { body: UserBody, response: { 200: UserView } })
    .describe(
      "createUser",
      "Create a user whose `role` is `admin`, `operator`, `deployer` or, by default, `viewer`",
    )
    .handle(async (request) => {
      const { email: name, password } = request.body;
      return toUser(
        await createUser(deps, request, { name, nameField: "email", password, ...toChanges(request.body) }),
      );
    });

  route("PUT /v1/users/:uid", WRITE, { ...one, body: UserChanges })
    .describe("changeUser", "Change the specified fields of a user")
    .handle(async (request) => {
      const { email, password } = request.body;
      const user = requireUser(queries, request.params.uid);
      if (email !== undefined && email !== user.name) {
        const rule = `cannot be changed from ${user.name}; create a new user and delete this one`;
        throw new NotAcceptable("email_fixed", { field: "email", rule });
      }
      return toUser(await changeUser(deps, request, user, { password, ...toChanges(request.body) }));
    });

  /** In Redis Enterprise this replaces a user's password list; a Muster user has exactly one password. */
  route("PUT /v1/users/password", WRITE, { body: NewPassword })
    .describe("changePassword", "Change the password of `username` (default: your own)", EMPTY_RESPONSE)
    .handle(async (request, reply) => {
      const { username, new_password: password } = request.body;
      await changeUser(deps, request, requireUser(queries, username ?? request.principal?.name ?? ""), {
        password,
      });
      return reply.send();
    });
  app.post("/v1/users/password", { config: WRITE }, async () => {
    const rule = "cannot be added: a user has only one password; replace it with PUT, or create another user";
    throw new NotAcceptable("one_password_only", { field: "new_password", rule });
  });
  app.delete("/v1/users/password", { config: WRITE }, async () => {
    const rule = "cannot be deleted: it is the user's only password";
    throw new NotAcceptable("cannot_delete_last_password", { field: "old_password", rule });
  });

  route("GET /v1/roles", READ, { response: { 200: Type.Array(RoleView) } })
    .describe("listRoles", "List roles")
    .handle(async () => CANONICAL_ROLES);
  route("GET /v1/roles/:uid", READ, { params: UserPath, response: { 200: RoleView } })
    .describe("getRole", "Get a role")
    .handle(async ({ params }) => {
      const found = CANONICAL_ROLES.find(({ uid }) => String(uid) === params.uid);
      if (found === undefined) throw new AppError("not_found", { what: `the role ${params.uid}` });
      return found;
    });

  route("DELETE /v1/users/:uid", WRITE, { params: UserPath })
    .describe("deleteUser", "Delete a user", EMPTY_RESPONSE)
    .handle(async (request, reply) => {
      await deleteUser(deps, request, requireUser(queries, request.params.uid));
      return reply.send();
    });
});

function toChanges({ name, role, role_uids, email_alerts, auth_method }: Static<typeof UserChanges>) {
  if (auth_method !== undefined && auth_method !== "" && auth_method !== "regular") {
    const rule = "must be 'regular': only password authentication is supported";
    throw new NotAcceptable("auth_method_not_supported", { field: "auth_method", rule });
  }
  const found = roleOf({ role, role_uids });
  return {
    ...(found === null ? {} : { role: found }),
    ...(name === undefined ? {} : { display_name: name }),
    ...(email_alerts === undefined ? {} : { email_alerts }),
  };
}

const toUser = (user: User): Static<typeof UserView> => toRedisEnterpriseUser(toUserView(user));
