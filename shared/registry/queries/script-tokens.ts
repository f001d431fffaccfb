import { byText } from "#shared/lib/canonical-json.ts";
import { isLoginValid } from "#shared/registry/permissions.ts";
import type { LoginToken } from "#shared/registry/records/login-token.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Returns the script tokens that no change of their user has ended, oldest first. Some may have expired. */
export function scriptTokensOf({
  loginTokens,
  users,
}: Pick<RegistryState, "loginTokens" | "users">): LoginToken[] {
  return [...loginTokens.values()]
    .filter(({ note, login, user }) => note !== undefined && isLoginValid(login, users.get(user)))
    .toSorted((a, b) => a.createdAt - b.createdAt || byText(a.id, b.id));
}
