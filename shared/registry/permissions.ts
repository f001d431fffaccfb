import type { Refusal } from "#shared/errors/kinds.ts";
import type { Envelope } from "./command-envelope.ts";
import type { Login, User } from "#shared/registry/records/user.ts";
import type { RegistryState } from "./state.ts";
import { OPERATOR_COMMANDS } from "./operator-commands.ts";
import { mayDeployerSubmit } from "#shared/registry/deployers/command-limits.ts";
import { deployerOf } from "#shared/registry/deployers/own-objects.ts";

type State = Readonly<RegistryState>;
type AnyCommand = { readonly type: string };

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
 * Whether the registry accepts a command from this user. Commands for a user's own tokens carry no login, and need no
 * role. The API restricts users further; see `Gate` in agent/api/http/access-control.ts.
 */
function maySubmit(state: State, user: User, command: AnyCommand): boolean {
  const deployer = deployerOf(user);
  if (deployer !== null) return mayDeployerSubmit(state, deployer, command);
  return mayRunInJob(user, [command]);
}

/** Whether a job may run these commands for this user. A deployer's also pass through `reduceAsDeployer`. */
export function mayRunInJob({ role }: User, commands: readonly AnyCommand[]): boolean {
  if (role === "operator") return commands.every(({ type }) => OPERATOR_COMMANDS.has(type));
  return role === "admin" || role === "deployer";
}

/**
 * Rechecks the user's permission at apply time; null if allowed. The receiving agent may have authorized the request
 * from a registry copy that predates the user's deletion or demotion.
 */
export function checkWritePermission(
  state: State,
  { by, login }: Pick<Envelope, "by" | "login">,
  command: AnyCommand,
): Refusal | null {
  if (login === undefined) return null;
  const user = state.users.get(by);
  if (user === undefined || !isLoginValid(login, user)) return { kind: "unauthenticated", facts: {} };
  return maySubmit(state, user, command) ? null : { kind: "forbidden", facts: { needs: "write" } };
}
