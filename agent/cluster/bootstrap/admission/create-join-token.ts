import { rankedContacts } from "./rank-member-contacts.ts";
import { encodeToken } from "#agent/cluster/bootstrap/protocol/join-token-encoding.ts";
import type { TokenSecrets } from "#agent/ports/credentials.ts";
import type { Registry, SubmitOptions } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { TOKEN_PEERS_MAX } from "#shared/lib/limits.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";

/** A new join token. Its text is shown only once: the cluster stores just the keys that verify it. */
export interface IssuedToken {
  readonly id: string;
  readonly token: string;
  /** The join token's expiry time, by the clock of the replicated log. */
  readonly expiresAt: EpochMs;
}

/**
 * Creates a single-use join token and resolves once it is committed. The token lists this agent, the voters and other
 * members as contacts. Rejects like `Registry.submit`, or with `limit_reached`.
 */
export async function issueToken(
  deps: { readonly registry: Registry; readonly tokens: TokenSecrets; readonly self: MemberId },
  { ttlMs, note }: { readonly ttlMs: number; readonly note: string },
  options: SubmitOptions,
): Promise<IssuedToken> {
  const { registry, tokens, self } = deps;
  const { id, secret, keys } = tokens.generate();
  const { result } = await registry.submit(
    { type: "token.create", id, keys, note, ttl_ms: ttlMs, created_by: options.by },
    options,
  );
  if (!result.ok) throw AppError.of(result.refusal);
  const { cluster } = registry.state;
  if (cluster === null) throw new AppError("not_in_cluster", {});
  const { voters } = registry.status().config;
  const peers = rankedContacts(registry.state, { self, voters }).slice(0, TOKEN_PEERS_MAX);
  const token = encodeToken({ id, secret, clusterId: cluster.id, peers });
  return { id, token, expiresAt: epochMs(result.value.expires_at) };
}
