import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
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
    const master = { ...advertised.master, port: String(set.port) };
    return { ...advertised, master, replicas: reachableReplicas(advertised, set) };
  });
}

/** With TLS, a replica's own port refuses plaintext, and its certificate names no host. The read port has neither limit. */
function reachableReplicas(
  { replicas }: AdvertisedSet,
  { tls, readPort }: ReplicaSet,
): AdvertisedSet["replicas"] {
  if (tls === undefined) return replicas;
  if (readPort !== undefined) return replicas.map((replica) => ({ ...replica, port: String(readPort) }));
  return tls === "optional" ? [] : replicas;
}
