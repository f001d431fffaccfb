import type { Refusal } from "#shared/errors/kinds.ts";
import type { Envelope } from "#shared/registry/envelope.ts";
import type { Login, User } from "#shared/registry/records/user.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** The level since which the log judges who may write. */
const SINCE = 2;

export function loginOf({ uid, verifier }: User): Login {
  return { uid, salt: verifier.salt };
}

/** Whether this login of this user is still good. */
export function holds(login: Login, user: User | undefined): boolean {
  return user?.uid === login.uid && user.verifier.salt === login.salt;
}

/**
 * Whether a log entry changes users. It looks at the text, where a command stands as compact JSON; it may say yes for another one that holds
 * the same words.
 */
export function changesUsers(data: string): boolean {
  return data.includes('"type":"user.');
}

/**
 * Commands that let users or hosts in or out, or change the cluster's own settings: none of them follows from what an operator may ask
 * for. Those about a user's own tokens come without a login.
 */
const ADMINISTERS =
  /^(?:user|token|receiver|cluster|authority|level|login_key|login_token|logins|group|network|profile|policy|job_filter)\.|^member\.(?:add|remove)$/;

/** Whether the log takes a command of this type from this user. The API allows operators less: see agent/api/operators.ts. */
export function mayOrder({ role }: User, type: string): boolean {
  return role === "admin" || (role === "operator" && !ADMINISTERS.test(type));
}

/**
 * Why who asked for this may not write any more; null when they may. The agent that took the request judged by its own copy, which may
 * not have known yet that the user is deleted or has a lesser role.
 */
export function endedRight(
  state: Readonly<RegistryState>,
  { by, login }: Pick<Envelope, "by" | "login">,
  type: string,
): Refusal | null {
  if (login === undefined || state.level < SINCE) return null;
  const user = state.users.get(by);
  if (user === undefined || !holds(login, user)) return { kind: "unauthenticated", facts: {} };
  return mayOrder(user, type) ? null : { kind: "forbidden", facts: { needs: "write" } };
}
