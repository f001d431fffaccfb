import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isNodeClaimed } from "#shared/registry/queries/database-claims.ts";

/** An agent's local state for a database that the cluster provisioned. */
interface ProvisionedNode {
  readonly uuid: string;
  readonly applied: number | null;
  readonly follows: { readonly replicaset: string } | null;
}

/**
 * Returns why a cluster-provisioned database is obsolete, or null if it is needed or that is unclear.
 * - `unused`: its replica set was never created, so it has no data.
 * - `replaced`: its set continues without it.
 * - `deleted`: its set no longer exists.
 */
export function whyObsolete(
  state: Readonly<RegistryState>,
  { uuid, applied, follows }: ProvisionedNode,
): "unused" | "replaced" | "deleted" | null {
  if (isNodeClaimed(state, uuid)) return null;
  const isUsedByJob = liveJobs(state).some(({ ops }) =>
    ops.some(({ steps }) => JSON.stringify(steps).includes(uuid)),
  );
  if (isUsedByJob) return null;
  if (applied === null && follows === null) return "unused";
  const { replicaSets = [], version = 0 } = appliedConfiguration(state) ?? {};
  const isOwnSet = ({ uuid: replicaset }: { readonly uuid: string }): boolean =>
    replicaset === follows?.replicaset;
  const set = replicaSets.find(isOwnSet);
  // A registry recovered from an older copy may lack the node, its set and its applied version.
  const hadSet = state.configVersions.get(applied ?? 0)?.replicaSets.some(isOwnSet) === true;
  if (set === undefined && hadSet && version > (applied ?? 0)) return "deleted";
  const isRemovedFromSet = set !== undefined && !set.nodes.some((node) => node.uuid === uuid);
  const isServed = isRemovedFromSet && (state.masters.get(set.uuid)?.node ?? null) !== null;
  return isServed && version > (applied ?? 0) ? "replaced" : null;
}
