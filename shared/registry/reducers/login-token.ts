import { Type } from "typebox";

import { byText } from "#shared/lib/canonical-json.ts";
import { epochMs } from "#shared/lib/time.ts";
import {
  LOGIN_TOKEN_RETENTION_MS,
  LOGIN_TOKEN_TTL_MS_MAX,
  LOGIN_TOKENS_MAX,
  SCRIPT_TOKEN_RETENTION_MS,
  SCRIPT_TOKEN_TTL_MS_MAX,
  SCRIPT_TOKENS_MAX,
} from "#shared/registry/limits.ts";
import { UserName } from "#shared/registry/records/shared-field-schemas.ts";
import { TokenKeys } from "#shared/registry/records/join-token.ts";
import type { LoginToken } from "#shared/registry/records/login-token.ts";
import { done, refuse, recordSet, recordDeleted, type Touched } from "./result-types.ts";
import { rule } from "./define-command.ts";
import { TokenId } from "./join-token.ts";
import { Login } from "#shared/registry/records/user.ts";
import { isLoginValid } from "#shared/registry/permissions.ts";

const TokenFields = { id: TokenId, keys: TokenKeys, user: UserName, login: Login };

/**
 * Creates a login token. Evicts long-expired tokens and, at the limit, the user's oldest, whose holders must log in
 * again. A derived token never outlives its parent.
 */
const create = rule(
  {
    ...TokenFields,
    ttl_ms: Type.Integer({ minimum: 1, maximum: LOGIN_TOKEN_TTL_MS_MAX }),
    parent: Type.Optional(TokenId),
  },
  ({ loginTokens, users }, { id, keys, user, login, ttl_ms, parent }, { at }) => {
    if (!isLoginValid(login, users.get(user))) return refuse("unauthenticated", {});
    if (loginTokens.has(id)) return refuse("bad_request", { field: "id", rule: "is in use" });
    const ancestors = ancestryOf(loginTokens, parent);
    const [from] = ancestors;
    const isParentValid =
      from?.user === user && isLoginValid(from.login, users.get(user)) && from.expiresAt > at;
    if (parent !== undefined && !isParentValid) return refuse("unauthenticated", {});
    const all = [...loginTokens.values()];
    const old = all.filter((one) => one.expiresAt + LOGIN_TOKEN_RETENTION_MS <= at && !isRetained(one, at));
    const own = all
      .filter((one) => one.user === user && one.note === undefined && !old.includes(one))
      .toSorted((a, b) => a.createdAt - b.createdAt || byText(a.id, b.id));
    const surplus = Math.max(0, own.length + 1 - LOGIN_TOKENS_MAX);
    const oldest = own.filter((one) => !ancestors.includes(one)).slice(0, surplus);
    if (oldest.length < surplus)
      return refuse("limit_reached", {
        what: "login tokens in a chain of derived tokens",
        limit: LOGIN_TOKENS_MAX,
      });
    const gone = deleteLoginTokens(loginTokens, [...old, ...oldest]);
    const expiresAt = epochMs(Math.min(at + ttl_ms, from?.expiresAt ?? Infinity));
    const created = { id, keys, user, login, createdAt: at, expiresAt };
    loginTokens.set(id, parent === undefined ? created : { ...created, parent });
    return done([...gone, recordSet("loginTokens", id)]);
  },
);

/** Creates a script token, which other tokens never evict. Prunes those with an invalid login, and expired ones that are not retained. */
const issue = rule(
  {
    ...TokenFields,
    ttl_ms: Type.Integer({ minimum: 1, maximum: SCRIPT_TOKEN_TTL_MS_MAX }),
    note: Type.String({ minLength: 1, maxLength: 128 }),
  },
  ({ loginTokens, users }, { id, keys, user, login, ttl_ms, note }, { at }) => {
    if (!isLoginValid(login, users.get(user))) return refuse("unauthenticated", {});
    if (loginTokens.has(id)) return refuse("bad_request", { field: "id", rule: "is in use" });
    const {
      good = [],
      expired = [],
      ended = [],
    } = Object.groupBy(
      loginTokens.values().filter((one) => one.note !== undefined),
      (one) => {
        if (!isLoginValid(one.login, users.get(one.user))) return "ended";
        if (one.expiresAt > at) return "good";
        return isRetained(one, at) ? "expired" : "ended";
      },
    );
    if (good.filter((one) => one.user === user).length >= SCRIPT_TOKENS_MAX)
      return refuse("limit_reached", { what: "login tokens of one user", limit: SCRIPT_TOKENS_MAX });
    // The most short-lived go first, so that a flood of tokens for single jobs displaces no other.
    const surplus = expired
      .filter((one) => one.user === user)
      .toSorted((a, b) => lifetimeOf(b) - lifetimeOf(a) || b.expiresAt - a.expiresAt || byText(a.id, b.id))
      .slice(SCRIPT_TOKENS_MAX);
    const gone = deleteLoginTokens(loginTokens, [...ended, ...surplus]);
    const expiresAt = epochMs(at + ttl_ms);
    loginTokens.set(id, { id, keys, user, login, createdAt: at, expiresAt, note });
    return done([recordSet("loginTokens", id), ...gone], { expires_at: expiresAt });
  },
);

const lifetimeOf = ({ createdAt, expiresAt }: LoginToken): number => expiresAt - createdAt;

function isRetained({ note, expiresAt }: LoginToken, at: number): boolean {
  return note !== undefined && at < expiresAt + SCRIPT_TOKEN_RETENTION_MS;
}

type Tokens = Map<string, LoginToken>;

/** Returns a login token followed by the tokens that it derives from. */
function ancestryOf(tokens: Tokens, id: string | undefined): readonly LoginToken[] {
  const token = id === undefined ? undefined : tokens.get(id);
  return token === undefined ? [] : [token, ...ancestryOf(tokens, token.parent)];
}

/** Deletes login tokens and all tokens derived from them. */
export function deleteLoginTokens(tokens: Tokens, ended: readonly LoginToken[]): readonly Touched[] {
  const children = Map.groupBy(tokens.values(), ({ parent }) => parent);
  const gone = new Set(ended);
  // Iterating a `Set` also visits entries added meanwhile, so this reaches all derived login tokens.
  for (const { id } of gone) for (const child of children.get(id) ?? []) gone.add(child);
  const ids = [...gone].map(({ id }) => id).toSorted(byText);
  for (const id of ids) tokens.delete(id);
  return ids.map((id) => recordDeleted("loginTokens", id));
}

const revoke = rule({ id: TokenId }, ({ loginTokens }, { id }) => {
  const token = loginTokens.get(id);
  if (token === undefined) return refuse("token_not_found", { token: id });
  return done(deleteLoginTokens(loginTokens, [token]));
});

export const loginTokenRules = {
  "login_token.create": create,
  "login_token.issue": issue,
  "login_token.revoke": revoke,
};
