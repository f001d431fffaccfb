import { Type } from "typebox";

import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import {
  TOKEN_RETENTION_MS,
  TOKEN_NOTE_CHARS_MAX,
  TOKEN_TTL_MS_MAX,
  TOKENS_MAX,
} from "#shared/registry/limits.ts";
import { tokensById } from "#shared/registry/queries/tokens.ts";
import { UserName } from "#shared/registry/records/fields.ts";
import { TokenKeys, type JoinToken } from "#shared/registry/records/token.ts";
import { done, refuse, type Touched } from "./outcome.ts";
import { rule } from "./command-rule.ts";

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
  for (const token of old) state.tokens.delete(token.id);
  const expiresAt = epochMs(at + ttl_ms);
  const token: JoinToken = {
    id,
    keys,
    note,
    createdBy,
    createdAt: at,
    expiresAt,
    usedBy: null,
    usedAt: null,
  };
  state.tokens.set(id, token);
  const gone = old.map((one): Touched => ({ topic: "tokens", op: "delete", id: one.id }));
  return done([...gone, { topic: "tokens", op: "set", id }], { expires_at: expiresAt });
});

const revokeToken = rule({ id: TokenId }, (state, { id }) => {
  if (!state.tokens.delete(id)) return refuse("token_not_found", { token: id });
  return done([{ topic: "tokens", op: "delete", id }]);
});

function isPastRetention({ expiresAt, usedAt }: JoinToken, at: EpochMs): boolean {
  return Math.min(expiresAt, usedAt ?? expiresAt) + TOKEN_RETENTION_MS <= at;
}

export const tokenRules = {
  "token.create": createToken,
  "token.revoke": revokeToken,
};
