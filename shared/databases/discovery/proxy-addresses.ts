import { nodeLocationsOf } from "#shared/databases/ha/replica-set-members.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import type { AdvertisedSet } from "./advertised-sets.ts";

/**
 * Advertises the proxy port on the primary's host for sets whose `safe` mode or TLS the proxy provides. If that
 * port is closed, clients fail instead of losing acknowledged writes.
 */
export function withProxyPorts(
  sets: readonly AdvertisedSet[],
  state: Readonly<RegistryState>,
): readonly AdvertisedSet[] {
  const applied = new Map(appliedConfiguration(state)?.replicaSets.map((set) => [set.uuid, set]));
  const locations = nodeLocationsOf(state);
  return sets.map((advertised) => {
    const set = applied.get(advertised.uuid);
    const engine = locations.get(advertised.master.uuid)?.engine;
    if (set?.port === undefined || engine === undefined || ENGINES[engine].hasQuorum) return advertised;
    if (set.promise !== "safe" && set.tls === undefined) return advertised;
    return { ...advertised, master: { ...advertised.master, port: String(set.port) } };
  });
}
