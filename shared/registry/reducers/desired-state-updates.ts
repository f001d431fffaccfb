import {
  releaseOf,
  unusedSpecsOf,
  type ReconciledGroup,
} from "#shared/registry/queries/reconciled-groups.ts";
import type { DesiredState, Release } from "#shared/registry/records/desired-state.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { EntryContext } from "./define-command.ts";
import { putCluster, refreshClusterStatus } from "./scaling-group-updates.ts";
import { recordDeleted, type Touched } from "./result-types.ts";

// Changes of a scaling group's desired state that several commands share.

/** More than the jobs that can run at a time. */
const FAILURES_MAX = 80;

type Waiter = DesiredState["waiting"][number];

export function withState(group: ReconciledGroup, changes: Partial<DesiredState>): ReconciledGroup {
  return { ...group, desiredState: { ...group.desiredState, ...changes } };
}

export function withRelease(group: ReconciledGroup, { profile, health, since }: Release): ReconciledGroup {
  return withState({ ...group, profile }, { health, since });
}

/** Makes a scaling group a reconciled group. */
export function withDesiredState(cluster: ScalingGroup, { isStable }: { readonly isStable: boolean }) {
  const desiredState: DesiredState = {
    revision: 0,
    health: null,
    since: 0,
    update: {},
    stable: isStable ? { profile: cluster.profile, health: null, since: 0 } : null,
    previousHealth: null,
    rollout: null,
    waiting: [],
    failures: [],
    retries: 0,
    reason: "settled",
    detail: "",
  };
  return { ...cluster, desiredState };
}

/** Records the desired release as stable, and the one before it as the target of a rollback. */
export function withStableRelease({ profiles }: RegistryState, group: ReconciledGroup): ReconciledGroup {
  const { stable } = group.desiredState;
  const replaced = stable?.profile === group.profile ? undefined : profiles.get(stable?.profile ?? "");
  const settled = withState(group, { stable: releaseOf(group), rollout: null });
  if (stable === null || replaced === undefined) return settled;
  const previous = { type: replaced.type, spec: replaced.spec };
  return withState({ ...settled, previous }, { previousHealth: stable.health });
}

/** Ends the wait of some jobs. With a `failure`, they fail. */
export function withoutWaiters(
  group: ReconciledGroup,
  failure: string | null,
  isEnded: (waiter: Waiter) => boolean = () => true,
): ReconciledGroup {
  const { waiting, failures } = group.desiredState;
  const failed =
    failure === null ? [] : waiting.filter(isEnded).map(({ action }) => ({ action, reason: failure }));
  return withState(group, {
    waiting: waiting.filter((one) => !isEnded(one)),
    failures: [...failures, ...failed].slice(-FAILURES_MAX),
  });
}

/** Stores a group whose lock no script holds. Its newest waiting job gets the lock. */
export function putGroup(
  state: RegistryState,
  group: ReconciledGroup,
  { at }: EntryContext,
): readonly Touched[] {
  const { revision, waiting } = group.desiredState;
  const action = waiting.at(-1)?.action ?? null;
  const updatedAt = action === state.scalingGroups.get(group.id)?.action ? group.updatedAt : at;
  const next = withState({ ...group, action, updatedAt, failure: null }, { revision: revision + 1 });
  return [putCluster(state, next), ...refreshClusterStatus(state, group.id, at)];
}

/** Deletes the profiles and policies that were made for a group and that nothing uses any more. */
export function removeUnusedSpecs(state: RegistryState, group: string): readonly Touched[] {
  const unused = unusedSpecsOf(state, group);
  return (["profiles", "policies"] as const).flatMap((table) => {
    for (const id of unused[table]) state[table].delete(id);
    return unused[table].map((id) => recordDeleted(table, id));
  });
}
