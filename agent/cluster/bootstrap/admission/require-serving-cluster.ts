import type { Registry } from "#agent/ports/registry.ts";
import type { ClusterIdentity, IdentityStore } from "#agent/ports/cluster-stores.ts";
import { AppError } from "#shared/errors/app-error.ts";

export interface ServedClusterDeps {
  readonly registry: Registry;
  readonly identity: Pick<IdentityStore, "cluster">;
  /** Whether this agent's bootstrap has completed; until then it can be rolled back. */
  readonly isMember: () => boolean;
}

/** Returns the cluster identity. Rejects with `not_in_cluster`, or `overloaded` if the registry is quarantined. */
export async function requireServingCluster(deps: ServedClusterDeps): Promise<ClusterIdentity> {
  const { registry, identity, isMember } = deps;
  const cluster = isMember() ? await identity.cluster() : null;
  if (cluster === null || registry.state.cluster === null) throw new AppError("not_in_cluster", {});
  if (registry.status().quarantined) {
    const text = "this agent's copy of the registry is being replaced; try another agent";
    throw new AppError("overloaded", { what: "this agent" }, text);
  }
  return cluster;
}
