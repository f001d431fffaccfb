import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { addressOfGroup } from "#shared/registry/queries/addresses.ts";
import {
  isReconciled,
  ownsProfile,
  type ReconciledGroup,
} from "#shared/registry/queries/reconciled-groups.ts";
import { releasesOf } from "#shared/registry/queries/releases.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { withDesiredState } from "#shared/registry/reducers/desired-state-updates.ts";
import { recordSet, type Touched } from "#shared/registry/reducers/result-types.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";
import type { DesiredStateAtLevel6, GroupAtLevel6 } from "./markers.ts";
import { stopsFirst, withInheritedBehavior } from "./readers.ts";

/** Gives each native scaling group a desired state that names its behavior, and a stored release history. */
export function rewriteScalingGroups(state: RegistryState): Touched[] {
  return [...state.scalingGroups.values()].flatMap((stored) => {
    const group = inTodaysForm(state, stored);
    const releases = releasesOf(state, group).filter(({ id }) => !state.releases.has(id));
    for (const release of releases) state.releases.set(release.id, release);
    const added = releases.map(({ id }) => recordSet("releases", id));
    if (canonicalJson(group) === canonicalJson(stored)) return added;
    state.scalingGroups.set(group.id, group);
    return [recordSet(SCALING_GROUPS_TOPIC, group.id), ...added];
  });
}

function inTodaysForm(state: RegistryState, { isScripted, ...group }: GroupAtLevel6): ScalingGroup {
  if (isReconciled(group)) return withExplicitBehavior(state, group);
  return isScripted || !ownsProfile(state, group)
    ? group
    : withExplicitBehavior(state, adopted(state, group));
}

/** Hands a native group from 0.4.0 to the reconciler. One with too many instances gets their number as its size. */
function adopted(state: RegistryState, group: ScalingGroup): ReconciledGroup {
  // A running action is about to bring the instances to the size.
  const present = group.action === null ? nodesOfCluster(state, group.id).length : 0;
  const desired = Math.max(group.desired, present);
  const maxSize = group.maxSize < 0 ? group.maxSize : Math.max(group.maxSize, desired);
  const reconciled = withDesiredState({ ...group, desired, maxSize }, { isStable: true });
  const desiredState: DesiredStateAtLevel6 = {
    ...reconciled.desiredState,
    inherited: ["exclusive", "restart", "auto_replace"],
  };
  return { ...reconciled, desiredState };
}

function withExplicitBehavior(state: RegistryState, group: ReconciledGroup): ReconciledGroup {
  const {
    inherited: _inherited,
    hasNewDisks: _hasNewDisks,
    stopsWithinDrain: _stopsWithinDrain,
    ...desiredState
  }: DesiredStateAtLevel6 = withInheritedBehavior(group.desiredState);
  const isBalanced =
    group.policies.some(({ address, enabled }) => address !== undefined && enabled) ||
    addressOfGroup(state, group) !== undefined;
  const differs = stopsFirst(group.desiredState) && !isBalanced;
  const update = differs ? { surge: false, ...desiredState.update } : desiredState.update;
  return { ...group, desiredState: { ...desiredState, update } };
}
