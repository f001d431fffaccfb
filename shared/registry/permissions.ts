import type { Refusal } from "#shared/errors/kinds.ts";
import type { Envelope } from "./command-envelope.ts";
import type { Login, User } from "#shared/registry/records/user.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";
import type { RegistryState } from "./state.ts";

export function loginOf({ uid, verifier }: User): Login {
  return { uid, salt: verifier.salt };
}

export function isLoginValid(login: Login, user: User | undefined): boolean {
  return user?.uid === login.uid && user.verifier.salt === login.salt;
}

/** Whether a log entry may change users. Searches the entry's compact JSON, so false positives are possible. */
export function changesUsers(data: string): boolean {
  return data.includes('"type":"user.');
}

/**
 * Commands that manage users, hosts or cluster settings; no operator request leads to one. Commands for a user's own
 * tokens carry no login and skip this check.
 */
const ADMIN_ONLY =
  /^(?:user|token|receiver|cluster|authority|level|login_key|login_token|logins|group|network|profile|policy|job_filter|settings|image|secret)\.|^acme\.(?!retry$)|^member\.(?:add|remove)$|^scalinggroup\.(?:define|roll_back|adopt|step)$/;

/**
 * Whether the registry accepts this command type from this user. The API restricts operators further; see
 * `Gate` in agent/api/http/access-control.ts.
 */
export function maySubmit({ role }: User, type: string): boolean {
  return role === "admin" || (role === "operator" && !ADMIN_ONLY.test(type));
}

/**
 * Rechecks the user's permission at apply time; null if allowed. The receiving agent may have authorized the request
 * from a registry copy that predates the user's deletion or demotion.
 */
export function checkWritePermission(
  state: Readonly<RegistryState>,
  { by, login }: Pick<Envelope, "by" | "login">,
  type: string,
): Refusal | null {
  if (login === undefined || state.level < SINCE.permissionChecks) return null;
  const user = state.users.get(by);
  if (user === undefined || !isLoginValid(login, user)) return { kind: "unauthenticated", facts: {} };
  return maySubmit(user, type) ? null : { kind: "forbidden", facts: { needs: "write" } };
}
