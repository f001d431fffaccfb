import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { Command, CommandOf } from "#shared/registry/command-catalog.ts";
import { deterministicId } from "#shared/registry/queries/scaling-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Profile } from "#shared/registry/records/profile-and-policy.ts";
import { effectivePolicies, type HealthPolicy } from "#shared/scaling-groups/effective-policies.ts";
import {
  clusterSteps,
  deleteNodeCommands,
  failureSteps,
  NODE_TIMEOUT_S,
  nodeSteps,
  commands,
  type PlanContext,
} from "./action-steps.ts";
import { checkResultCommand, operateCommand, recoveryCommands } from "./cluster-actions.ts";
import { recreateCommands } from "./recreate-nodes.ts";
import { STANDALONE_PLACEMENT, growCommand, planNewInstances } from "./new-node-instances.ts";
import { namedRemovalSteps, policyFailure } from "./resize-actions.ts";
import { countedNodesOf } from "#shared/registry/queries/reconciled-groups.ts";

type NewNode = Pick<CommandOf<"elasticnode.create">, "id" | "name" | "role" | "metadata" | "by">;

/** Plans `NODE_CREATE` for a standalone node. */
export function createNodePlan(context: PlanContext, node: NewNode, profile: Profile): readonly StepSpec[] {
  const growth = planNewInstances(context.clusterView, profile, 1, STANDALONE_PLACEMENT);
  if (typeof growth === "string") return failureSteps(growth);
  const [placed] = growth.nodes;
  if (placed === undefined) return failureSteps("No valid host was found.");
  const { place } = placed;
  const { template } = growth;
  const create: Command = {
    type: "elasticnode.create",
    ...node,
    profile: profile.id,
    action: context.action,
    template,
    place,
  };
  return nodeSteps(node.id, NODE_TIMEOUT_S, create);
}

function derivedNodeIdOf({ id, nextIndex }: ScalingGroup): string {
  return deterministicId("node", id, nextIndex);
}

/** Returns a cluster's desired size after adding one node, including changes by an action in progress. */
export function sizeWithOneMore(
  { registry }: Pick<PlanContext["clusterView"], "registry">,
  cluster: ScalingGroup,
): number {
  return (cluster.action === null ? countedNodesOf(registry, cluster).length : cluster.desired) + 1;
}

/** Plans `NODE_CREATE` in a cluster and raises its desired size by one. Does not wait for other actions. */
export function createNodeInGroupPlan(
  context: PlanContext,
  cluster: ScalingGroup,
  { id, profile, role, metadata }: { readonly profile: Profile } & Pick<NewNode, "id" | "role" | "metadata">,
): readonly StepSpec[] {
  const name = "NODE_CREATE";
  const nodes = countedNodesOf(context.clusterView.registry, cluster);
  const policies = effectivePolicies(context.clusterView.registry, cluster);
  const growth = planNewInstances(context.clusterView, profile, 1, { nodes, policies });
  if (typeof growth === "string") return failureSteps(policyFailure(growth));
  const isConcurrent = cluster.action !== null;
  const hasOwnProfile = profile.id !== cluster.profile;
  const overrides = {
    ...(isConcurrent && { action: context.action }),
    ...(hasOwnProfile && { profile: profile.id }),
    ...(id !== derivedNodeIdOf(cluster) && { id }),
  };
  const desired = sizeWithOneMore(context.clusterView, cluster);
  const batch: Command[] = [
    { type: "elasticcluster.set", id: cluster.id, desired_capacity: desired },
    ...growCommand(cluster, growth, overrides),
    { type: "elasticnode.set", id, role, metadata },
  ];
  if (isConcurrent) return nodeSteps(id, NODE_TIMEOUT_S, ...batch);
  const begin = { name, status: "resizing", reason: "Adding instances" } as const;
  return clusterSteps(context, cluster, begin, [batch]);
}

/** Plans `NODE_DELETE`. Lowers the cluster's desired size by one, unless its deletion policy disables that. */
export function deleteNodePlan(context: PlanContext, node: GroupNode, isForced = false): readonly StepSpec[] {
  const { registry } = context.clusterView;
  const cluster = node.cluster === null ? undefined : registry.scalingGroups.get(node.cluster);
  if (cluster === undefined)
    return nodeSteps(node.id, NODE_TIMEOUT_S, ...deleteNodeCommands(context, [node], isForced));
  return namedRemovalSteps(context, cluster, "NODE_DELETE", { victims: [node.id], isForced, destroys: true });
}

/** Plans `NODE_UPDATE`. A new profile recreates the node's instance. */
export function updateNodePlan(
  context: PlanContext,
  node: GroupNode,
  changes: Omit<CommandOf<"elasticnode.set">, "type" | "id">,
  profile: Profile | null,
): readonly StepSpec[] {
  const set: Command = { type: "elasticnode.set", id: node.id, ...changes };
  const recreations =
    profile === null ? [] : recreateCommands(context, [[node]], { profile, work: "update" }).flat();
  return recreations.length === 0 ? [commands(set)] : nodeSteps(node.id, NODE_TIMEOUT_S, set, ...recreations);
}

export function checkNodePlan(context: PlanContext, node: GroupNode): readonly StepSpec[] {
  return [commands(checkResultCommand(context.clusterView, [node]))];
}

/** Plans `NODE_RECOVER`. With `check`, a node that its host reports as running is not recovered. */
export function recoverNodePlan(
  context: PlanContext,
  node: GroupNode,
  { operation, check }: { readonly operation: HealthPolicy["recovery"]; readonly check: boolean },
): readonly StepSpec[] {
  const found = checkResultCommand(context.clusterView, [node]);
  const isHealthy = check && found.nodes[0]?.status === "active";
  if (isHealthy) return [commands(found)];
  return nodeSteps(node.id, NODE_TIMEOUT_S, ...recoveryCommands(context, [node], operation));
}

export function operateNodePlan(
  context: PlanContext,
  node: GroupNode,
  operation: CommandOf<"elasticnode.operate">["operation"],
): readonly StepSpec[] {
  const command = operateCommand(context, [node.id], { operation, work: "operate" });
  return nodeSteps(node.id, NODE_TIMEOUT_S, command);
}
