import { Type } from "typebox";

import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import {
  TOKEN_RETENTION_MS,
  TOKEN_NOTE_CHARS_MAX,
  TOKEN_TTL_MS_MAX,
  TOKENS_MAX,
} from "#shared/registry/limits.ts";
import { tokensById } from "#shared/registry/queries/join-tokens.ts";
import { UserName } from "#shared/registry/records/shared-field-schemas.ts";
import { TokenKeys, type JoinToken } from "#shared/registry/records/join-token.ts";
import { done, refuse, recordSet, recordDeleted, type Touched } from "./result-types.ts";
import { rule } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export const TokenId = Type.String({ minLength: 1, maxLength: 64 });

const NewToken = {
  id: TokenId,
  keys: TokenKeys,
  ttl_ms: Type.Integer({ minimum: 1000, maximum: TOKEN_TTL_MS_MAX }),
  created_by: UserName,
  note: Type.String({ maxLength: TOKEN_NOTE_CHARS_MAX }),
};

/** Creates a join token and prunes those past retention. Returns the expiry in log time. */
const createToken = rule(NewToken, (state, command, { at }) => {
  const { id, keys, note, created_by: createdBy, ttl_ms } = command;
  if (state.tokens.has(id)) return refuse("bad_request", { field: "id", rule: "is in use" });
  const old = tokensById(state).filter((token) => isPastRetention(token, at));
  if (state.tokens.size - old.length >= TOKENS_MAX) {
    return refuse("limit_reached", { what: "join tokens", limit: TOKENS_MAX });
  }
  const gone = deleteJoinTokens(state, old);
  const expiresAt = epochMs(at + ttl_ms);
  state.tokens.set(id, { id, keys, note, createdBy, createdAt: at, expiresAt, usedBy: null, usedAt: null });
  return done([...gone, recordSet("tokens", id)], { expires_at: expiresAt });
});

const revokeToken = rule({ id: TokenId }, (state, { id }) => {
  if (!state.tokens.delete(id)) return refuse("token_not_found", { token: id });
  return done([recordDeleted("tokens", id)]);
});

export function deleteJoinTokens(state: RegistryState, tokens: readonly JoinToken[]): Touched[] {
  for (const { id } of tokens) state.tokens.delete(id);
  return tokens.map(({ id }) => recordDeleted("tokens", id));
}

function isPastRetention({ expiresAt, usedAt }: JoinToken, at: EpochMs): boolean {
  return Math.min(expiresAt, usedAt ?? expiresAt) + TOKEN_RETENTION_MS <= at;
}

export const tokenRules = { "token.create": createToken, "token.revoke": revokeToken };
