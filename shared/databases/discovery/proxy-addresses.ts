import { nodeLocationsOf } from "#shared/databases/ha/set-members.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import type { AdvertisedSet } from "./advertised-sets.ts";

/**
 * Advertises the proxy port on the primary's host for sets whose `safe` mode the proxy enforces. If that port is
 * closed, clients fail instead of losing acknowledged writes.
 */
export function withProxyPorts(
  sets: readonly AdvertisedSet[],
  state: Readonly<RegistryState>,
): readonly AdvertisedSet[] {
  const applied = new Map(appliedConfiguration(state)?.replicaSets.map((set) => [set.uuid, set]));
  const places = nodeLocationsOf(state);
  return sets.map((watched) => {
    const set = applied.get(watched.uuid);
    const engine = places.get(watched.master.uuid)?.engine;
    if (set?.port === undefined || set.promise !== "safe" || engine === undefined) return watched;
    if (ENGINES[engine].hasQuorum) return watched;
    return { ...watched, master: { ...watched.master, port: String(set.port) } };
  });
}
