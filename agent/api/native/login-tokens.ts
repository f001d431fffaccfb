import type { FastifyContextConfig, FastifyRequest } from "fastify";

import { callerOf } from "#agent/api/auth/caller-network-origin.ts";
import { CHANGES_CLUSTER, CHANGES_REGISTRY } from "#agent/api/http/access-control.ts";
import type { Principal, Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { SCRIPT_TOKEN_RETENTION_MS } from "#shared/registry/limits.ts";
import { scriptTokensOf } from "#shared/registry/queries/script-tokens.ts";
import type { LoginToken } from "#shared/registry/records/login-token.ts";
import { loginOf } from "#shared/registry/permissions.ts";

import { READ_CLUSTER, defineRoutes, orDeployer } from "./route-access.ts";

const TTL_S_DEFAULT = 90 * 86_400;

/** Any user may manage their own tokens. */
const CHANGE_OWN: FastifyContextConfig = { dialect: "native", gate: { ...CHANGES_REGISTRY, auth: "read" } };
/** Syncs with a quorum first: the token may just have been created through another agent. */
const REVOKE: FastifyContextConfig = { dialect: "native", gate: { ...CHANGES_CLUSTER, auth: "read" } };

/** Routes for the tokens that scripts use to log in as a user. */
export const loginTokenRoutes = defineRoutes("Access", (route, { commands, queries, clock }) => {
  route("POST /login-tokens", orDeployer(CHANGE_OWN))
    .describe("createLoginToken", "Create a login token that lets a script authenticate as you")
    .about(
      "Authenticate this request with your password, not another token. The token has your role and becomes invalid when your password changes.",
    )
    .handle(async (request, reply) => {
      const { note, ttl_s = TTL_S_DEFAULT, user: name } = request.body;
      const context = writeContext(request);
      if (context.key !== undefined) {
        const rule =
          "is not supported for login tokens, which are shown only once; repeat the request without this header";
        throw new AppError("bad_request", { field: "Idempotency-Key", rule });
      }
      const { user, login } = ownerOf(request, queries, context.by, name);
      const issued = await commands.issueLoginToken({ user, login, note, ttlMs: ttl_s * 1000 }, context);
      reply.code(201);
      return { id: issued.id, token: issued.token, user, expires_at_ms: issued.expiresAt };
    });

  route("GET /login-tokens", orDeployer(READ_CLUSTER))
    .describe("listLoginTokens", "List your login tokens; administrators see those of all users")
    .handle(async ({ principal }) => {
      const now = Math.max(queries.registry.at, clock.now());
      const all = scriptTokensOf(queries.registry)
        .filter((token) => isVisibleTo(token, principal) && now < token.expiresAt + SCRIPT_TOKEN_RETENTION_MS)
        .map(({ id, user, note = "", createdAt, expiresAt }) => ({
          id,
          user,
          note,
          created_at_ms: createdAt,
          expires_at_ms: expiresAt,
        }));
      const { tokens = [], expired } = Object.groupBy(all, (one) =>
        one.expires_at_ms > now ? "tokens" : "expired",
      );
      return { tokens, ...(expired && { expired }) };
    });

  route("DELETE /login-tokens/:id", orDeployer(REVOKE))
    .describe("revokeLoginToken", "Revoke a login token")
    .handle(async (request, reply) => {
      const { id } = request.params;
      const context = writeContext(request);
      const token = queries.registry.loginTokens.get(id);
      if (token === undefined || !isVisibleTo(token, context.by))
        throw new AppError("not_found", { what: "the login token" });
      // Owners may revoke their tokens regardless of role.
      const { login: _login, ...owner } = context.by;
      const by = token.user === owner.name ? owner : context.by;
      await commands.submit({ type: "login_token.revoke", id }, { ...context, by });
      reply.code(204);
      return null;
    });
});

function isVisibleTo({ note, user }: LoginToken, to: Principal | null): boolean {
  return note !== undefined && (to?.role === "admin" || to?.name === user);
}

/**
 * Returns the new token's owner. Requires that user's password or the unix socket: tokens that create tokens would
 * never expire, and a token for another user would survive its creator's password change.
 */
function ownerOf(request: FastifyRequest, { registry }: Queries, by: Principal, name: string | undefined) {
  if (callerOf(request).kind === "unix") {
    if (name === undefined)
      throw new AppError("bad_request", {
        field: "user",
        rule: "is required on the unix socket, to name the token's owner",
      });
    const user = registry.users.get(name);
    if (user === undefined) throw new AppError("user_not_found", { name });
    return { user: name, login: loginOf(user) };
  }
  if (by.login !== undefined && (by.token ?? by.session) === undefined && (name ?? by.name) === by.name)
    return { user: by.name, login: by.login };
  const why =
    "a login token can be created only with its user's own password, or through an agent's unix socket";
  throw new AppError("forbidden", { needs: "make a login token" }, why);
}
