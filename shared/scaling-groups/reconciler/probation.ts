import { effectivePolicies } from "#shared/scaling-groups/effective-policies.ts";
import { updateTimingOf } from "#shared/scaling-groups/update-timing.ts";
import { isReconciled, isSameRelease, releaseOf } from "#shared/registry/queries/reconciled-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { outdatedBy } from "./node-states.ts";

interface Candidate {
  readonly node: GroupNode;
  readonly view: { readonly instance: Instance } | undefined;
  /** Null without a health check. */
  readonly check: object | null;
}

/**
 * Returns how long each starting instance must stay healthy to be ready. That is zero, except until the first instance
 * of a new release is ready: a release that crashes soon then gets no requests, and replaces nothing.
 */
export function probationMsOf(registry: Readonly<RegistryState>, all: Iterable<Candidate>) {
  const proven = new Set<string>();
  for (const { node, view } of all) {
    const group = registry.scalingGroups.get(node.cluster ?? "");
    if (!isReconciled(group) || node.status !== "active") continue;
    if (outdatedBy(group, node, view?.instance) === null) proven.add(group.id);
  }
  return ({ node, view, check }: Candidate): number => {
    const group = registry.scalingGroups.get(node.cluster ?? "");
    if (!isReconciled(group) || view?.instance.kind === "fake") return 0;
    const { stable } = group.desiredState;
    if (isSameRelease(releaseOf(group), stable)) return 0;
    // A new group has nothing to protect, so passing a health check is enough.
    const isProven = proven.has(group.id) || (stable === null && check !== null);
    const pauseS = stable === null ? 0 : (effectivePolicies(registry, group).batches?.pauseS ?? 0);
    return 1000 * Math.max(pauseS, isProven ? 0 : updateTimingOf(registry, group).minHealthyS);
  };
}
