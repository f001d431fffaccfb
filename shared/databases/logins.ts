import { Type, type Static } from "typebox";

import { AppError } from "#shared/errors/app-error.ts";
import { EXTRA_LOGINS_MAX, LoginRole } from "#shared/model/database-logins.ts";
import { isManaged } from "#shared/registry/queries/managed-replica-sets.ts";
import { EncryptedLogin, type DecryptedNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { DesiredEngineState, Login, PreviousPassword, RoleLogin } from "./desired-state.ts";
import { AGENT_USER, DEFAULT_USER } from "./proxy-user-variants.ts";

/** The user that the replicas of a database that muster created log in as. */
export const REPLICATION_USER = "replicator";

/** What a node's `extraLogins` holds, as encrypted JSON. */
export interface ExtraLogins {
  readonly logins: readonly RoleLogin[];
  /** At most one for each login, including the application's. */
  readonly previous: readonly PreviousPassword[];
  /** The login at the Redis that the database follows until its cut-over. */
  readonly source?: Login;
}

export const NO_EXTRA_LOGINS: ExtraLogins = { logins: [], previous: [] };

/** A change of one login, as a job carries it. */
export const LoginChange = Type.Object({
  action: Type.Enum(["add", "rotate", "remove"]),
  name: Type.String(),
  role: Type.Optional(LoginRole),
  /** How long the replaced password stays valid. */
  grace_ms: Type.Optional(Type.Integer({ minimum: 0 })),
  /** The name and the new password, encrypted for the replica set. */
  login: Type.Optional(EncryptedLogin),
});
export type LoginChange = Readonly<Static<typeof LoginChange>>;

/** The roles of further logins by name, as a job carries them. Null removes a login; unnamed ones stay. */
export const LoginRoles = Type.Record(Type.String(), Type.Union([LoginRole, Type.Null()]));
export type LoginRoles = Readonly<Static<typeof LoginRoles>>;

/** Parses `name:password`. The password may contain colons, the name may not. */
export function loginOf(text: string | undefined): Login | null {
  if (text === undefined || text === "") return null;
  const [name = ""] = text.split(":", 1);
  return { name, password: text.slice(name.length + 1) };
}

export function extraLoginsOf({ extraLogins }: Pick<DecryptedNode, "extraLogins">): ExtraLogins {
  return extraLogins === undefined ? NO_EXTRA_LOGINS : (JSON.parse(extraLogins) as ExtraLogins);
}

/**
 * Returns the logins that a node accepts besides the application's. In a database that muster created, Redis's default
 * user mirrors the application's, for clients that send only a password.
 */
export function furtherLoginsOf(
  set: ReplicaSet,
  node: DecryptedNode,
): Pick<DesiredEngineState, "logins" | "previousPasswords"> {
  const { logins, previous } = extraLoginsOf(node);
  const user = loginOf(node.user);
  const isMirrored = isManaged(set) && user !== null && user.name !== DEFAULT_USER;
  if (!isMirrored) return node.extraLogins === undefined ? {} : { logins, previousPasswords: previous };
  const mirrored = previous.filter(({ name }) => name === user.name);
  return {
    logins: [{ ...user, name: DEFAULT_USER, role: "read-write" }, ...logins],
    previousPasswords: [...previous, ...mirrored.map((one) => ({ ...one, name: DEFAULT_USER }))],
  };
}

/**
 * Returns a node's extra logins after a change. The caller stores a new password of the application's login. Repeating a
 * change has no effect. Throws `bad_request`, `not_found` or `limit_reached`.
 */
export function extraLoginsAfter(
  node: DecryptedNode,
  { action, name, role = "read-only", grace_ms: graceMs = 0 }: LoginChange,
  { password, nowMs }: { readonly password: string; readonly nowMs: number },
): ExtraLogins {
  const extra = extraLoginsOf(node);
  const user = loginOf(node.user);
  const existing = name === user?.name ? user : extra.logins.find((one) => one.name === name);
  if (existing?.password === password && action !== "remove") return extra;
  const previous = extra.previous.filter((one) => one.name !== name && one.untilMs > nowMs);
  const invalid = (rule: string) => new AppError("bad_request", { field: "name", rule });
  if (action === "remove") {
    if (existing === user) throw invalid("is the application's login, which cannot be removed");
    return { ...extra, logins: extra.logins.filter((one) => one !== existing), previous };
  }
  if (action === "add") {
    if (existing !== undefined) throw invalid("is already used by another login of this database");
    if ([DEFAULT_USER, AGENT_USER, loginOf(node.replUser)?.name].includes(name)) throw invalid("is reserved");
    if (extra.logins.length >= EXTRA_LOGINS_MAX)
      throw new AppError("limit_reached", { what: "further logins of a database", limit: EXTRA_LOGINS_MAX });
    return { ...extra, logins: [...extra.logins, { name, password, role }], previous };
  }
  if (existing === undefined) throw new AppError("not_found", { what: `the login ${name}` });
  const replaced = graceMs === 0 ? [] : [{ name, password: existing.password, untilMs: nowMs + graceMs }];
  return {
    ...extra,
    logins: extra.logins.map((one) => (one === existing ? { ...one, password } : one)),
    previous: [...previous, ...replaced],
  };
}

/** Gives further logins their roles. Only one that is missing gets its password from `newPasswords`. */
export function withLoginRoles(
  extra: ExtraLogins,
  roles: LoginRoles,
  newPasswords: ReadonlyMap<string, string>,
): ExtraLogins {
  const logins = new Map(extra.logins.map((login) => [login.name, login]));
  for (const [name, role] of Object.entries(roles)) {
    const password = logins.get(name)?.password ?? newPasswords.get(name);
    if (role === null || password === undefined) logins.delete(name);
    else logins.set(name, { name, password, role });
  }
  const previous = extra.previous.filter(({ name }) => roles[name] !== null);
  return { ...extra, logins: [...logins.values()], previous };
}
