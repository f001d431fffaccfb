import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { outdatedBy } from "./reconciler/node-states.ts";

/** Returns how far a group's instances have been replaced, or null if no rollout is under way. */
export function rolloutProgressOf(
  { instances }: Pick<RegistryState, "instances">,
  group: ScalingGroup,
  nodes: readonly GroupNode[],
) {
  if (!isReconciled(group) || group.desiredState.rollout === null) return null;
  const current = nodes.filter((node) => outdatedBy(group, node, instances.get(node.instance)) === null);
  const ready = current.filter(({ status, work }) => status === "active" && work === null).length;
  return {
    ready,
    starting: current.length - ready,
    outdated: nodes.length - current.length,
    is_restart: group.desiredState.rollout.keepsProfiles,
    failure: group.desiredState.rollout.failure,
  };
}
