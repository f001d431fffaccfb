import { byText } from "#shared/lib/canonical-json.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import type { JoinToken } from "#shared/registry/records/join-token.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export function tokensById(state: Readonly<RegistryState>): JoinToken[] {
  return [...state.tokens.values()].toSorted((a, b) => byText(a.id, b.id));
}

/** Returns a join token's state at log time `at`. Revoked tokens are deleted, so they have none. */
export function tokenStateOf({ usedBy, expiresAt }: JoinToken, at: EpochMs): "valid" | "used" | "expired" {
  if (usedBy !== null) return "used";
  return at < expiresAt ? "valid" : "expired";
}
