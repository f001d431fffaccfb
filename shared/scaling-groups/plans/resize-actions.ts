import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import {
  effectivePolicies,
  type EffectivePolicies,
  type ScalingPolicy,
} from "#shared/scaling-groups/effective-policies.ts";
import {
  checkSizeLimits,
  computeResize,
  type ResizeRequest,
  type Sizes,
} from "#shared/scaling-groups/resize-calculation.ts";
import { selectNodesToRemove } from "#shared/scaling-groups/scale-in-selection.ts";
import {
  clusterSteps,
  deleteNodeCommands,
  failureSteps,
  pauseSteps,
  type PlanContext,
  type ActionStart,
} from "./action-steps.ts";
import { deletionHookSteps } from "./deletion-hook.ts";
import { untilDrained } from "./load-balancer-drain.ts";
import { growCommand, planNewInstances } from "./new-node-instances.ts";
import { countedNodesOf } from "#shared/registry/queries/reconciled-groups.ts";

export function resizePlan(
  context: PlanContext,
  cluster: ScalingGroup,
  request: ResizeRequest,
): readonly StepSpec[] {
  const nodes = countedNodesOf(context.clusterView.registry, cluster);
  const sizes = computeResize(cluster, nodes.length, request);
  const begin = { name: "CLUSTER_RESIZE", status: "resizing", reason: "Cluster resize started." } as const;
  if (typeof sizes === "string") return failureSteps(sizes);
  return resizeSteps(context, cluster, sizes, begin, []);
}

/** Plans `CLUSTER_SCALE_OUT` or `CLUSTER_SCALE_IN`. A null `count` uses the scaling policy's step, or one node. */
export function scalePlan(
  context: PlanContext,
  cluster: ScalingGroup,
  { event, count }: { readonly event: ScalingPolicy["event"]; readonly count: number | null },
): readonly StepSpec[] {
  const nodes = countedNodesOf(context.clusterView.registry, cluster);
  const { scaling } = effectivePolicies(context.clusterView.registry, cluster);
  const grows = event === "CLUSTER_SCALE_OUT";
  const policy = scaling.find((one) => one.event === event) ?? null;
  const step = scalingStepOf(policy, nodes.length, count);
  const requested = nodes.length + (grows ? step : -step);
  const invalid = `Count (${step}) invalid for action ${event}.`;
  const refusal = step <= 0 ? invalid : checkScalingLimits(context, cluster, policy, requested);
  const target = Math.max(0, requested);
  const { minSize, maxSize } = cluster;
  const clamped = Math.max(minSize, maxSize < 0 ? target : Math.min(target, maxSize));
  const desired = policy?.bestEffort === true ? clamped : target;
  const reason = grows ? "Cluster scale out started." : "Cluster scale in started.";
  const acted = scaling.map((one): Command => ({
    type: "elasticcluster.set_policy",
    id: cluster.id,
    policy: one.policy,
    acted: true,
  }));
  if (refusal !== null) return failureSteps(refusal);
  const begin: ActionStart = { name: event, status: "resizing", reason };
  return resizeSteps(context, cluster, { minSize, maxSize, desired }, begin, acted);
}

/**
 * Returns why a scaling policy without `best_effort` rejects this size, or null. Without a policy, scale-in stops at
 * zero nodes.
 */
function checkScalingLimits(
  { clusterView }: PlanContext,
  cluster: ScalingGroup,
  policy: ScalingPolicy | null,
  desired: number,
): string | null {
  if (policy === null || policy.bestEffort) return null;
  const violation = checkSizeLimits(cluster, { desired, minSize: null, maxSize: null, strict: true });
  const name = clusterView.registry.policies.get(policy.policy)?.name ?? policy.policy;
  return violation === null ? null : policyFailure(`Failed policy '${name}': ${violation}`);
}

function scalingStepOf(policy: ScalingPolicy | null, current: number, count: number | null): number {
  if (count !== null) return count;
  if (policy === null) return 1;
  const { type, number, minStep } = policy.adjustment;
  if (type === "EXACT_CAPACITY") return Math.abs(number - current);
  if (type === "CHANGE_IN_CAPACITY") return number;
  return Math.max(Math.abs(Math.trunc((current * number) / 100)), minStep);
}

export function policyInCooldown(
  { scaling }: Pick<EffectivePolicies, "scaling">,
  event: string,
  nowMs: number,
): ScalingPolicy | null {
  const isCooling = ({ event: own, lastOp, cooldownS }: ScalingPolicy): boolean =>
    own === event && lastOp !== null && nowMs - lastOp < cooldownS * 1000;
  return scaling.find(isCooling) ?? null;
}

function resizeSteps(
  context: PlanContext,
  cluster: ScalingGroup,
  { desired, minSize, maxSize }: Sizes,
  begin: ActionStart,
  also: readonly Command[],
): readonly StepSpec[] {
  const { clusterView, random } = context;
  const { registry } = clusterView;
  const { id, profile } = cluster;
  const nodes = countedNodesOf(registry, cluster);
  const set: Command = {
    type: "elasticcluster.set",
    id,
    min_size: minSize,
    max_size: maxSize,
    ...(desired < 0 ? {} : { desired_capacity: desired }),
  };
  const policies = effectivePolicies(registry, cluster);
  const delta = desired - nodes.length;
  if (delta >= 0) {
    const clusterProfile = registry.profiles.get(profile);
    if (clusterProfile === undefined) return failureSteps(`The profile ${profile} could not be found.`);
    // Skip choosing hosts for new nodes if the scaling group's limits will reject the new size.
    const isPossible = maxSize < 0 || desired <= maxSize;
    const growth = planNewInstances(clusterView, clusterProfile, isPossible ? delta : 0, { nodes, policies });
    if (typeof growth === "string") return failureSteps(policyFailure(growth));
    return clusterSteps(context, cluster, begin, [[set, ...also, ...growCommand(cluster, growth)]]);
  }
  const { deletion } = policies;
  const criteria = deletion?.criteria ?? "RANDOM";
  const selected = selectNodesToRemove(registry, nodes, -delta, { criteria, policies, random });
  const removal = { victims: selected.map((node) => node.id), destroys: deletion?.destroys ?? true };
  return removalSteps(context, cluster, begin, removal, [set, ...also]);
}

interface Removal {
  readonly victims: readonly string[];
  readonly destroys: boolean;
  readonly isForced?: boolean;
}

/** Removes the nodes that a request names. Lowers the desired size, unless the deletion policy disables that. */
export function namedRemovalSteps(
  context: PlanContext,
  cluster: ScalingGroup,
  name: string,
  removal: Removal,
): readonly StepSpec[] {
  const { registry } = context.clusterView;
  const { deletion } = effectivePolicies(registry, cluster);
  const desired = Math.max(0, countedNodesOf(registry, cluster).length - removal.victims.length);
  const set: Command = { type: "elasticcluster.set", id: cluster.id, desired_capacity: desired };
  const begin: ActionStart = { name, status: "resizing", reason: "Removing instances" };
  return removalSteps(context, cluster, begin, removal, deletion?.reducesDesired === false ? [] : [set]);
}

/** Returns steps that remove nodes from a cluster, after the grace period and any deletion hook. */
function removalSteps(
  context: PlanContext,
  cluster: ScalingGroup,
  begin: ActionStart,
  { victims, destroys, isForced = false }: Removal,
  also: readonly Command[],
): readonly StepSpec[] {
  const { id } = cluster;
  const { deletion, balancing } = effectivePolicies(context.clusterView.registry, cluster);
  const { graceS = 0, hook = null } = deletion ?? {};
  const ids = [...victims];
  const nodes = ids.flatMap((node) => context.clusterView.registry.groupNodes.get(node) ?? []);
  const removals = destroys
    ? deleteNodeCommands(context, nodes, isForced)
    : [{ type: "elasticcluster.leave", id, nodes: ids } as const];
  const batch = ids.length === 0 ? [] : removals;
  const isBalanced = destroys && ids.length > 0 && balancing !== null;
  const drained = isBalanced
    ? [{ type: "elasticnode.drain", nodes: ids, action: context.action } as const]
    : [];
  const wait = isBalanced ? untilDrained(context, cluster, graceS) : pauseSteps(graceS);
  const first = [...also, ...drained];
  if (hook !== null && ids.length > 0 && !isForced) {
    const steps = clusterSteps(context, cluster, begin, [first, []], () => wait);
    // The deletion hook's steps replace their placeholder, the node removal's empty second batch of commands.
    const index = steps.findLastIndex((step) => step.do === "commands" && step.commands.length === 0);
    return steps.toSpliced(index, 1, ...deletionHookSteps(context, cluster, { nodes: ids, destroys, hook }));
  }
  return wait.length > 0 && ids.length > 0
    ? clusterSteps(context, cluster, begin, [first, batch], () => wait)
    : clusterSteps(context, cluster, begin, [[...also, ...batch]]);
}

export function policyFailure(reason: string): string {
  return `Policy check failure: ${reason}`;
}
