import { loginKeyOf } from "#shared/registry/queries/database-login-encryption.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { recordSet, type Touched } from "./result-types.ts";

/** Records that the log up to `index` holds secrets in clear text, which each host then erases from its store. */
export function markClearText(state: RegistryState, index: number): Touched[] {
  const existing = loginKeyOf(state);
  if (existing === null) return [];
  state.loginKeys.set(existing.id, { ...existing, clearUntil: index });
  return [recordSet("loginKeys", existing.id)];
}
