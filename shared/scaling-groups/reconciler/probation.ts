import { effectivePolicies, isBalanced } from "#shared/scaling-groups/effective-policies.ts";
import type { NodeCondition } from "#shared/scaling-groups/node-observations.ts";
import { updateTimingOf } from "#shared/scaling-groups/update-timing.ts";
import {
  isAwaitedBy,
  isLeaving,
  isReconciled,
  isSameRelease,
  releaseOf,
  type ReconciledGroup,
} from "#shared/registry/queries/reconciled-groups.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { outdatedBy } from "./node-states.ts";

// A new release is proven once one of its instances has stayed healthy for `min_healthy_s`. Until then it replaces no
// further instances, and it gets requests only if nothing else serves them.

type State = Readonly<RegistryState>;

const isActiveInRelease = (group: ReconciledGroup, { node, view }: NodeCondition): boolean =>
  node.status === "active" && outdatedBy(group, node, view?.instance) === null;

/** Whether an instance may serve before its release is proven. Only a job that waits can still roll that back. */
function mayServeEarly(
  registry: State,
  group: ReconciledGroup,
  { node, view, check }: NodeCondition,
): boolean {
  const isReal = check !== null && view?.instance.kind !== "fake";
  return isReal && isAwaitedBy(group, node.action) && isBalanced(registry, group);
}

/** Returns how long each starting instance must stay healthy to become active, and so to get requests. */
export function probationMsOf(registry: State, all: Iterable<NodeCondition>) {
  const [started, served] = [new Set<string>(), new Set<string>()];
  for (const one of all) {
    const group = registry.scalingGroups.get(one.node.cluster ?? "");
    if (!isReconciled(group)) continue;
    if (isActiveInRelease(group, one)) started.add(group.id);
    if (one.node.status === "active" && !isLeaving(group, one.node)) served.add(group.id);
  }
  return (condition: NodeCondition): number => {
    const { node, view, check } = condition;
    const group = registry.scalingGroups.get(node.cluster ?? "");
    if (!isReconciled(group) || view?.instance.kind === "fake") return 0;
    const { stable } = group.desiredState;
    if (isSameRelease(releaseOf(group), stable)) return 0;
    // A new group has nothing to protect, so passing a health check is enough.
    const isExempt =
      started.has(group.id) ||
      (stable === null && check !== null) ||
      (node.work !== null && !served.has(group.id) && mayServeEarly(registry, group, condition));
    const pauseS = stable === null ? 0 : (effectivePolicies(registry, group).batches?.pauseS ?? 0);
    return 1000 * Math.max(pauseS, isExempt ? 0 : updateTimingOf(registry, group).minHealthyS);
  };
}

/** Returns those of a group's instances that serve although their release is not proven yet. */
export function servingOnProbation(
  registry: State,
  group: ReconciledGroup,
  all: readonly NodeCondition[],
  nowMs: number,
): ReadonlySet<NodeCondition> {
  const { stable } = group.desiredState;
  if (stable === null || isSameRelease(releaseOf(group), stable)) return new Set();
  const active = all.filter((one) => isActiveInRelease(group, one));
  const minMs = updateTimingOf(registry, group).minHealthyS * 1000;
  const isProven = active.some(({ seen }) => nowMs - (seen.healthySinceMs ?? nowMs) >= minMs);
  return new Set(isProven ? [] : active.filter((one) => mayServeEarly(registry, group, one)));
}
