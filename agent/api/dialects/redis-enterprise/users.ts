import type { FastifyRequest } from "fastify";
import { Type, type Static } from "typebox";

import type { OperationDetails } from "#agent/api/openapi/operation.ts";
import type { Queries, Target, WriteContext } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { passwordRule, userNameRule } from "#shared/cluster/bootstrap/validate-credential-format.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { PASSWORD_CHARS_MAX } from "#shared/lib/limits.ts";
import { USER_NAME_CHARS_MAX } from "#shared/registry/limits.ts";
import { isoSeconds } from "#shared/lib/time.ts";
import { findUserByName, usersByUid } from "#shared/registry/queries/users.ts";
import type { User } from "#shared/registry/records/user.ts";

import { clusterOf, passwordMinLengthOf } from "./cluster.ts";
import { NotAcceptable } from "./errors.ts";
import { READ, READ_USERS, WRITE, defineRoutes } from "./route-access.ts";
import { ROLE_UIDS, roleOf, rolesAt, RoleView } from "./user-roles.ts";

/** A user, without the password or its hash. */
export const UserView = Type.Object({
  uid: Type.Integer(),
  /** The login name. */
  email: Type.String(),
  name: Type.String(),
  role: Type.Enum(["admin", "operator", "viewer"]),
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

/** If-Match applies to the whole user list, since URLs use uids and records are keyed by name. */
const USERS: Target = { topic: "users", id: "" };

const EMPTY_RESPONSE: OperationDetails = { responses: { 200: {} } };

/** User routes. Any user may read; only administrators may write. */
export const userRoutes = defineRoutes("Users", (route, { commands, queries }, app) => {
  route("GET /v1/users", READ_USERS, { response: { 200: Type.Array(UserView) } })
    .describe("listUsers", "List users")
    .handle(async () => usersByUid(queries.registry).map(toUser));

  const one = { params: UserPath, response: { 200: UserView } };
  route("GET /v1/users/:uid", READ_USERS, one)
    .describe("getUser", "Get a user by uid or login name")
    .handle(async ({ params }) => toUser(userOf(queries, params.uid)));

  route("POST /v1/users", WRITE, { body: UserBody, response: { 200: UserView } })
    .describe("createUser", "Create a user whose `role` is `admin`, `operator` or, by default, `viewer`")
    .handle(async (request) => {
      const { email, password } = request.body;
      check("email", userNameRule(email));
      const changes = toChanges(request.body);
      const context = contextOf(request, password);
      const same = findUserByName(queries.registry.users, email);
      if (same !== null) throw new AppError("user_exists", { name: same.name });
      const verifier = await commands.verifierOf(checkedPassword(password, queries), context);
      const command = { type: "user.create", name: email, role: "viewer", ...changes, verifier } as const;
      const { result } = await commands.submit(command, context);
      return toUser(userOf(queries, String(result.value.uid)));
    });

  route("PUT /v1/users/:uid", WRITE, { ...one, body: UserChanges })
    .describe("changeUser", "Change the specified fields of a user")
    .handle(async (request) => {
      const { email, password } = request.body;
      const { uid } = request.params;
      const { name } = userOf(queries, uid);
      if (email !== undefined && email !== name) {
        const rule = `cannot be changed from ${name}; create a new user and delete this one`;
        throw new NotAcceptable("email_fixed", { field: "email", rule });
      }
      const changes = toChanges(request.body);
      const context = contextOf(request, password);
      const fresh =
        password === undefined
          ? {}
          : { verifier: await commands.verifierOf(checkedPassword(password, queries), context) };
      await commands.submit({ type: "user.update", name, ...changes, ...fresh }, context);
      return toUser(userOf(queries, uid));
    });

  /** In Redis Enterprise this replaces a user's password list; a Muster user has exactly one password. */
  route("PUT /v1/users/password", WRITE, { body: NewPassword })
    .describe("changePassword", "Change the password of `username` (default: your own)", EMPTY_RESPONSE)
    .handle(async (request, reply) => {
      const { username, new_password: password } = request.body;
      const context = contextOf(request, password);
      const { name } = userOf(queries, username ?? context.by.name);
      const verifier = await commands.verifierOf(checkedPassword(password, queries), context);
      await commands.submit({ type: "user.update", name, verifier }, context);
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
    .handle(async () => rolesAt(queries.registry.level));
  route("GET /v1/roles/:uid", READ, { params: UserPath, response: { 200: RoleView } })
    .describe("getRole", "Get a role")
    .handle(async ({ params }) => {
      const found = rolesAt(queries.registry.level).find(({ uid }) => String(uid) === params.uid);
      if (found === undefined) throw new AppError("not_found", { what: `the role ${params.uid}` });
      return found;
    });

  route("DELETE /v1/users/:uid", WRITE, { params: UserPath })
    .describe("deleteUser", "Delete a user", EMPTY_RESPONSE)
    .handle(async (request, reply) => {
      const { name } = userOf(queries, request.params.uid);
      await commands.submit({ type: "user.delete", name }, writeContext(request, USERS));
      return reply.send();
    });
});

/** Finds a user by uid or by email, which events use as the id. Throws `user_not_found`. */
function userOf({ registry }: Queries, uid: string): User {
  const found =
    [...registry.users.values()].find((user) => String(user.uid) === uid) ??
    findUserByName(registry.users, uid);
  if (found === null) throw new AppError("user_not_found", { name: uid });
  return found;
}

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

/**
 * Rejects an idempotency key on requests with a password: each hash has a new salt, so a retry would not match. Retries
 * are safe anyway: a user is not created twice, and updates are idempotent.
 */
function contextOf(request: FastifyRequest, password: string | undefined): WriteContext {
  const context = writeContext(request, USERS);
  if (context.key === undefined || password === undefined) return context;
  const rule = "cannot be used when setting a password; repeat the request without this header";
  throw new AppError("bad_request", { field: "Idempotency-Key", rule });
}

function checkedPassword(password: string, queries: Queries): string {
  check("password", passwordRule(password, passwordMinLengthOf(clusterOf(queries))));
  return password;
}

function check(field: string, rule: string | null): void {
  if (rule !== null) throw new AppError("bad_request", { field, rule });
}

function toUser(user: User): Static<typeof UserView> {
  return {
    uid: user.uid,
    email: user.name,
    name: user.displayName,
    role: user.role,
    role_uids: [ROLE_UIDS[user.role]],
    auth_method: "regular",
    status: "active",
    email_alerts: user.emailAlerts,
    password_issue_date: isoSeconds(user.passwordAt),
  };
}
