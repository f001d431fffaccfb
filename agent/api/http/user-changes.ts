import type { FastifyRequest } from "fastify";

import type { ApiDeps, Queries, Target, WriteContext } from "#agent/api/ports.ts";
import { newPasswordRule, userNameRule } from "#shared/cluster/bootstrap/validate-credential-format.ts";
import type { User as UserView } from "#shared/contract/users.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { findUserByName, hasPassword } from "#shared/registry/queries/users.ts";
import type { User } from "#shared/registry/records/user.ts";
import { writeContext } from "./caller-context.ts";
import { hasSuffixedMatch } from "./conditional-requests.ts";

// Changes to users, for the native and the Redis Enterprise API.

type Deps = Pick<ApiDeps, "commands" | "queries">;
type Changes = Pick<CommandOf<"user.update">, "role" | "deploys" | "display_name" | "email_alerts">;

function findUser({ users }: Queries["registry"], text: string): User | null {
  return users.values().find(({ uid }) => String(uid) === text) ?? findUserByName(users, text);
}

/** Returns the record of the user with this uid or name, or the user list if there is no such user. */
export function userTarget(registry: Queries["registry"], text: string): Target {
  return { topic: "users", id: findUser(registry, text)?.name ?? "" };
}

/** Finds a user by uid or by name. Throws `user_not_found`. */
export function requireUser({ registry }: Queries, text: string): User {
  const found = findUser(registry, text);
  if (found === null) throw new AppError("user_not_found", { name: text });
  return found;
}

export async function createUser(
  deps: Deps,
  request: FastifyRequest,
  {
    name,
    password,
    nameField,
    ...changes
  }: Changes & Readonly<Record<"name" | "password" | "nameField", string>>,
): Promise<User> {
  check(nameField, userNameRule(name));
  const context = contextOf(request, name, password);
  const same = findUserByName(deps.queries.registry.users, name);
  if (same !== null) throw new AppError("user_exists", { name: same.name });
  const verifier = await verifierOf(deps, password, context);
  const { result } = await deps.commands.submit(
    { type: "user.create", name, role: "viewer", ...changes, verifier },
    context,
  );
  return requireUser(deps.queries, String(result.value.uid));
}

export async function changeUser(
  deps: Deps,
  request: FastifyRequest,
  { name, uid }: User,
  { password, ...changes }: Changes & { readonly password?: string | undefined },
): Promise<User> {
  const context = contextOf(request, name, password);
  const fresh = password === undefined ? {} : { verifier: await verifierOf(deps, password, context) };
  await deps.commands.submit({ type: "user.update", name, ...changes, ...fresh }, context);
  return requireUser(deps.queries, String(uid));
}

export async function deleteUser({ commands }: Deps, request: FastifyRequest, { name }: User): Promise<void> {
  await commands.submit({ type: "user.delete", name }, contextOf(request, name));
}

export function toUserView(user: User): UserView {
  const { name, uid, role, deploys, passwordAt, displayName, emailAlerts } = user;
  return {
    name,
    uid,
    role,
    ...(deploys && { deploys }),
    has_password: hasPassword(user),
    password_changed_at_ms: passwordAt,
    display_name: displayName,
    email_alerts: emailAlerts,
  };
}

/**
 * Rejects an idempotency key on requests with a password: each hash has a new salt, so a retry would not match. Retries
 * are safe anyway: a user is not created twice, and updates are idempotent.
 */
function contextOf(request: FastifyRequest, name: string, password?: string): WriteContext {
  // If-Match takes the user's ETag, which has a suffix, or that of the user list.
  const context = writeContext(request, { topic: "users", id: hasSuffixedMatch(request) ? name : "" });
  if (context.key === undefined || password === undefined) return context;
  const rule = "cannot be used when setting a password; repeat the request without this header";
  throw new AppError("bad_request", { field: "Idempotency-Key", rule });
}

/** Checks and hashes a new password. */
export function verifierOf({ commands, queries }: Deps, password: string, context: WriteContext) {
  check("password", newPasswordRule(password, queries.registry.cluster?.passwordMinLength));
  return commands.verifierOf(password, context);
}

function check(field: string, rule: string | null): void {
  if (rule !== null) throw new AppError("bad_request", { field, rule });
}
