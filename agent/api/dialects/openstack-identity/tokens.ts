import type { FastifyRequest } from "fastify";
import { Type } from "typebox";

import { described, object, Text, NO_CONTENT } from "#agent/api/openapi/operation.ts";
import { baseUrl } from "#agent/api/openstack/base-url.ts";
import type { ValidToken, Principal, WriteContext } from "#agent/api/ports.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { LOGIN_BODY_BYTES_MAX, PASSWORD_CHARS_MAX } from "#shared/lib/limits.ts";
import { USER_NAME_CHARS_MAX } from "#shared/registry/limits.ts";

import { toToken, TokenView } from "./token-view.ts";
import { LOGIN, READ, REVOKE, defineRoutes } from "./route-access.ts";
import { closedToDeployers } from "#agent/api/http/access-control.ts";

/** Token lifetime, equal to Keystone's default. */
const TTL_MS = 3_600_000;
const TOKEN_CHARS_MAX = 256;

const Name = Type.Optional(Type.String({ maxLength: USER_NAME_CHARS_MAX }));
/** The body of a token request. Scope and domain are accepted and ignored: there is only one of each. */
const Body = Type.Object({
  auth: Type.Object({
    identity: Type.Object({
      methods: Type.Array(Type.String(), { maxItems: 16 }),
      password: Type.Optional(
        Type.Object({
          user: Type.Object({
            id: Name,
            name: Name,
            password: Type.String({ maxLength: PASSWORD_CHARS_MAX }),
          }),
        }),
      ),
      token: Type.Optional(Type.Object({ id: Type.String({ maxLength: TOKEN_CHARS_MAX }) })),
    }),
  }),
});

const TOKEN = { body: object({ token: TokenView }), headers: { "X-Subject-Token": "The token." } };
const SUBJECT = {
  headers: { "X-Subject-Token": described(Text, "The token to validate or revoke.") },
  needs: ["X-Subject-Token"],
};

/** Issues, validates and revokes tokens (Identity API v3, "Authentication and token management"). */
export const tokenRoutes = defineRoutes("Identity", (route, { commands, queries }, app) => {
  const tokenResponse = (request: FastifyRequest, { token, principal }: ValidToken): object => {
    const wantsCatalog = !("nocatalog" in (request.query as object));
    return { token: toToken(token, principal, wantsCatalog ? baseUrl(request, queries.agent) : null) };
  };

  route("POST /v3/auth/tokens", { ...LOGIN, bodyLimit: LOGIN_BODY_BYTES_MAX }, { body: Body })
    .describe("createToken", "Log in with a password or a token", { responses: { 201: TOKEN } })
    .handle(async (request, reply) => {
      const { methods, password, token } = request.body.auth.identity;
      let by: Principal;
      let from: { readonly parent?: string } = {};
      if (methods.includes("password") && password !== undefined) {
        const { id = "", name = id, password: secret } = password.user;
        by = requireReader(await app.accessControl.logIn(request, { username: name, password: secret }));
      } else if (methods.includes("token") && token !== undefined) {
        const known = await app.accessControl.tokenOf(request, token.id);
        by = requireReader(known.principal);
        // Token exchange must not extend a login forever.
        from = { parent: known.token.id };
      } else throw new AppError("unauthenticated", {});
      request.principal = by;
      const text = await commands.createLoginToken({ ttlMs: TTL_MS, ...from }, { by });
      const created = await app.accessControl.tokenOf(request, text);
      return reply.code(201).header("x-subject-token", text).send(tokenResponse(request, created));
    });

  const subjectOf = async (request: FastifyRequest): Promise<ValidToken & { readonly text: string }> => {
    const text = String(request.headers["x-subject-token"] ?? "");
    try {
      return { ...(await app.accessControl.tokenOf(request, text)), text };
    } catch (error) {
      throw isKind(error, "unauthenticated") ? new AppError("not_found", { what: "the token" }) : error;
    }
  };
  const requireOwnerOrAdmin = (request: FastifyRequest, { principal }: ValidToken): Principal => {
    const by = request.principal;
    if (by === null || (by.role !== "admin" && by.name !== principal.name))
      throw new AppError("forbidden", { needs: "write" });
    return by;
  };

  route("GET /v3/auth/tokens", READ)
    .describe("getToken", "Validate a token", { ...SUBJECT, responses: { 200: TOKEN } })
    .handle(async (request, reply) => {
      const found = await subjectOf(request);
      requireOwnerOrAdmin(request, found);
      return reply.header("x-subject-token", found.text).send(tokenResponse(request, found));
    });

  route("DELETE /v3/auth/tokens", REVOKE)
    .describe("revokeToken", "Revoke a token", { ...SUBJECT, ...NO_CONTENT })
    .handle(async (request, reply) => {
      const found = await subjectOf(request);
      const by = requireOwnerOrAdmin(request, found);
      const { name, role } = by;
      // A viewer is authorized by owning the token, not by role.
      const context: WriteContext = role === "admin" ? { by } : { by: { name, role } };
      await commands.submit({ type: "login_token.revoke", id: found.token.id }, context);
      return reply.code(204).send();
    });
});

/** No OpenStack route is open to a deployer, so it gets no token for them. */
function requireReader(by: Principal): Principal {
  if (by.role === "deployer") throw closedToDeployers();
  return by;
}
