import type { EntryContext } from "#shared/registry/reducers/define-command.ts";
import { ALL_UIDS } from "#shared/registry/records/member.ts";
import { recordSet, type Touched } from "#shared/registry/reducers/result-types.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { rewriteClusterMarkers } from "./cluster-markers.ts";
import { rewriteInstanceMetadata } from "./rewrite-instance-metadata.ts";
import { rewriteJobFilters } from "./rewrite-job-filters.ts";
import { rewriteJobParameters } from "./rewrite-job-parameters.ts";
import { rewriteReplicaSets } from "./rewrite-replica-sets.ts";
import { rewriteScalingGroups } from "./rewrite-scaling-groups.ts";
import { instancesByName } from "#shared/registry/queries/instances.ts";
import { syncOwnVolumes } from "#shared/registry/reducers/own-volumes.ts";

// This directory holds all that today's code knows of level 6: the raise, and the readers for a cluster that has yet to
// rise. Version 0.8.0 deletes it, because its frozen rules contain the raise.

/**
 * Rewrites each record of level 6 into today's form, once. A harmless difference from today's defaults becomes an
 * explicit value, and an unsafe one ends.
 */
export function raiseToLevel7(state: RegistryState, entry: EntryContext): Touched[] {
  const touched = [
    ...rewriteInstanceMetadata(state, entry),
    ...rewriteScalingGroups(state),
    ...rewriteReplicaSets(state),
    ...rewriteJobFilters(state),
    ...rewriteJobParameters(state, entry),
    ...rewriteClusterMarkers(state, entry),
    ...rewriteMembers(state),
    ...instancesByName(state).flatMap(({ uuid }) => syncOwnVolumes(state, uuid)),
  ];
  state.level = 7;
  return touched;
}

/** No host has had a tunnel, so their workloads' traffic moves there only once it works. */
function rewriteMembers({ members }: RegistryState): Touched[] {
  return [...members.values()].map((member) => {
    members.set(member.peer, { ...member, directUpTo: ALL_UIDS });
    return recordSet("members", member.peer);
  });
}
