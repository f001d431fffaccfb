import type { FastifyContextConfig } from "fastify";

import type { Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import type { JoinToken } from "#shared/contract/native-api.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { TOKEN_TTL_MS_DEFAULT } from "#shared/lib/limits.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import { tokensById, tokenStateOf } from "#shared/registry/queries/join-tokens.ts";
import type { JoinToken as TokenRecord } from "#shared/registry/records/join-token.ts";

import { WRITE, defineRoutes } from "./route-access.ts";

/** Only administrators list join tokens; no quorum needed. Token state depends on the clock and the registry. */
const READ_TOKENS: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "member", auth: "write", needs: "nothing" },
  shows: { topics: ["tokens", "members"], hasLiveData: true },
};

/** Routes that create, list and revoke join tokens. A token's secret is returned only once. */
export const tokenRoutes = defineRoutes("Access", (route, { commands, queries, clock }) => {
  route("POST /tokens", WRITE)
    .describe("createJoinToken", "Create a join token for one host")
    .about("The token is shown only in this response. It expires after `ttl_s` seconds (default: one day).")
    .handle(async (request, reply) => {
      const { ttl_s, note = "" } = request.body ?? {};
      const ttlMs = ttl_s === undefined ? TOKEN_TTL_MS_DEFAULT : ttl_s * 1000;
      const created = await commands
        .createToken({ ttlMs, note }, writeContext(request))
        .catch((error: unknown) => {
          throw isKind(error, "idempotency_key_reused") ? keyReusedError(error.facts.key) : error;
        });
      // The response contains a secret and must not be cached.
      reply.code(201).header("cache-control", "no-store");
      return { id: created.id, token: created.token, expires_at_ms: created.expiresAt };
    });

  route("GET /tokens", READ_TOKENS)
    .describe("listJoinTokens", "List join tokens and their status")
    .handle(async () => {
      const { registry } = queries;
      const at = epochMs(Math.max(registry.at, clock.now()));
      return { tokens: tokensById(registry).map((token) => toWire(token, queries, at)) };
    });

  route("DELETE /tokens/:id", WRITE)
    .describe("revokeJoinToken", "Revoke a join token")
    .handle(async (request, reply) => {
      const { id } = request.params;
      await commands.submit({ type: "token.revoke", id }, writeContext(request));
      reply.code(204);
      return null;
    });
});

/** Each token gets a new secret, so a retry never matches the original command. */
function keyReusedError(key: string): AppError {
  const text =
    "a join token was already created with this Idempotency-Key and cannot be shown again; if you did not receive it, revoke that token and retry with another key";
  return new AppError("idempotency_key_reused", { key }, text);
}

/** Formats a join token without its keys. `at` is the best estimate of the registry log's time. */
function toWire(token: TokenRecord, { registry }: Queries, at: EpochMs): JoinToken {
  const { usedBy } = token;
  return {
    id: token.id,
    note: token.note,
    created_by: token.createdBy,
    created_at_ms: token.createdAt,
    expires_at_ms: token.expiresAt,
    used_by: usedBy === null ? null : { peer: usedBy, name: registry.members.get(usedBy)?.name ?? null },
    used_at_ms: token.usedAt,
    state: tokenStateOf(token, at),
  };
}
