import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { deterministicId, nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Profile } from "#shared/registry/records/profile-and-policy.ts";
import { scalingGroupActionRules } from "#shared/registry/reducers/scaling-group-actions.ts";
import { beginTransaction } from "#shared/registry/state-transaction.ts";
import { effectivePolicies } from "#shared/scaling-groups/effective-policies.ts";
import { commands, idleStep, type PlanContext } from "./action-steps.ts";
import { drainSteps } from "./load-balancer-drain.ts";
import { growCommand, planNewInstances } from "./new-node-instances.ts";
import { allocationRequestOf } from "#shared/scaling-groups/template-allocation-request.ts";

// A spare is a temporary node that serves a load-balanced cluster's requests while others are replaced or moved.

interface Spares<T> {
  readonly ids: readonly string[];
  readonly creation: readonly Command[];
  /** What was planned with the spares' capacity taken. */
  readonly rest: T;
}

/**
 * Plans up to `count` spares, and then the rest of the action. Returns null if no spare fits, or if `planRest` returns
 * null because the spares leave too little capacity.
 */
export function planSpares<T>(
  { clusterView, action }: PlanContext,
  cluster: ScalingGroup,
  { profile, count }: { readonly profile: Profile; readonly count: number },
  planRest: (view: ClusterView) => T | null,
): Spares<T> | null {
  const { registry } = clusterView;
  const policies = effectivePolicies(registry, cluster);
  const nodes = nodesOfCluster(registry, cluster.id);
  const growth = planNewInstances(clusterView, profile, count, { nodes, policies });
  // A spare would serve from empty disks, and whatever clients wrote to them would be deleted with it.
  if (typeof growth === "string" || allocationRequestOf(growth.template, 0).disks.length > 0) return null;
  const placed = growth.nodes.filter((one) => one.place.host !== null);
  const creation = growCommand(cluster, { ...growth, nodes: placed }, { action, profile: profile.id });
  const [grow] = creation;
  if (grow?.type !== "elasticcluster.grow") return null;
  const transaction = beginTransaction(registry);
  try {
    const entry = { index: registry.index + 1, at: cluster.initAt, by: "agent" };
    if (!scalingGroupActionRules["elasticcluster.grow"].reduce(transaction.state, grow, entry).ok)
      return null;
    const rest = planRest({ ...clusterView, registry: transaction.state });
    const length = placed.reduce((sum, one) => sum + one.count, 0);
    const ids = Array.from({ length }, (_, i) => deterministicId("node", cluster.id, cluster.nextIndex + i));
    return rest === null ? null : { ids, creation, rest };
  } finally {
    transaction.rollback();
  }
}

/** Drains and deletes the spares. They are deleted too if the job fails or is canceled before that. */
export function spareRemovalSteps(
  context: PlanContext,
  cluster: ScalingGroup,
  ids: readonly string[],
): readonly StepSpec[] {
  if (ids.length === 0) return [];
  const deletion: Command = { type: "elasticnode.delete", nodes: [...ids], action: context.action };
  return [
    ...drainSteps(context, cluster, ids),
    { do: "commands", commands: [deletion], only: "rollback" },
    commands(deletion),
    idleStep(cluster),
  ];
}
