import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { inClearText, type DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import { shardingConfig } from "#shared/registry/queries/sharding.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** A node's vshard configuration for each of its roles. */
export interface Sharding {
  readonly storage?: object;
  readonly router?: object;
}

/**
 * Returns a node's vshard configuration with the actual primaries, which may differ from the configured ones. Null if
 * nothing is sharded or the node has no role.
 *
 * @param open Decrypts logins. Its errors propagate.
 */
export function shardingOf(
  state: Readonly<RegistryState>,
  uuid: string,
  open: DecryptLogins = inClearText,
): Sharding | null {
  const applied = appliedConfiguration(state);
  if (applied === null || applied.shardings.length === 0) return null;
  const replicaSets = applied.replicaSets.map((set) => {
    const known = state.masters.get(set.uuid);
    return { ...set, master: known === undefined ? set.master : (known.node ?? "") };
  });
  const isStorage = replicaSets.some(({ nodes }) => nodes.some((node) => node.uuid === uuid && !node.off));
  const isRouter = applied.routers.some((router) => router.uuid === uuid);
  if (!isStorage && !isRouter) return null;
  const now = { ...applied, nodes: applied.nodes.map(open), replicaSets };
  return {
    ...(isStorage ? { storage: shardingConfig(now, { role: "storage", uuid }) } : {}),
    ...(isRouter ? { router: shardingConfig(now, { role: "router", uuid }) } : {}),
  };
}
