import type { StepWish } from "#shared/jobs/wish.ts";
import type { Command, CommandOf } from "#shared/registry/commands.ts";
import { drawnId, nodesOfCluster } from "#shared/registry/queries/elastic.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import type { Profile } from "#shared/registry/records/profile.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { actingPolicies, type Health } from "#shared/elastic/acting.ts";
import {
  clusterSteps,
  dropCommands,
  failing,
  NODE_TIMEOUT_S,
  nodeSteps,
  commands,
  type Ask,
} from "./action.ts";
import { foundCommand, operateCommand, recovery, recreation } from "./clusters.ts";
import { ALONE, growCommand, growthOf, placesOf } from "./growth.ts";
import { policyFailure, removal } from "./sizing.ts";

/** The rules level from which the caller may choose the ID of a cluster's new node. */
const NODES_NAMED_SINCE = 3;
/** The rules level from which a new node may have a different profile than its cluster. */
const OWN_PROFILE_SINCE = 3;

type NewNode = Pick<CommandOf<"elasticnode.create">, "id" | "name" | "role" | "metadata" | "by">;

/** Plans `NODE_CREATE` for a standalone node. */
export function createNodePlan(ask: Ask, node: NewNode, profile: Profile): readonly StepWish[] {
  const growth = growthOf(ask.scene, profile, 1, ALONE);
  const [placed] = typeof growth === "string" ? [] : placesOf(growth, [node.id]);
  if (typeof growth === "string") return failing(growth);
  if (placed === undefined) return failing("No valid host was found.");
  const { place } = placed;
  const { template } = growth;
  const create: Command = {
    type: "elasticnode.create",
    ...node,
    profile: profile.id,
    action: ask.action,
    template,
    place,
  };
  return nodeSteps(node.id, NODE_TIMEOUT_S, create);
}

/** Returns a new cluster node's ID: the given one if the rules level allows, otherwise the one the reducer derives. */
export function newNodeOf(
  { level }: Pick<RegistryState, "level">,
  cluster: ElasticCluster,
  given: string,
): string {
  return level >= NODES_NAMED_SINCE ? given : nextNodeOf(cluster);
}

function nextNodeOf({ id, nextIndex }: ElasticCluster): string {
  return drawnId("node", id, nextIndex);
}

/** Returns a cluster's desired size after adding one node, including changes by an action in progress. */
export function sizeWithOneMore(
  { registry }: Pick<Ask["scene"], "registry">,
  { id, action, desired }: ElasticCluster,
): number {
  return (action === null ? nodesOfCluster(registry, id).length : desired) + 1;
}

/** Plans `NODE_CREATE` in a cluster and raises its desired size by one. Does not wait for other actions. */
export function createMemberPlan(
  ask: Ask,
  cluster: ElasticCluster,
  { id, profile, role, metadata }: { readonly profile: Profile } & Pick<NewNode, "id" | "role" | "metadata">,
): readonly StepWish[] {
  const name = "NODE_CREATE";
  const nodes = nodesOfCluster(ask.scene.registry, cluster.id);
  const policies = actingPolicies(ask.scene.registry, cluster);
  const growth = growthOf(ask.scene, profile, 1, { nodes, policies });
  if (typeof growth === "string") return failing(policyFailure(growth));
  const isBeside = cluster.action !== null;
  const isOther = profile.id !== cluster.profile && ask.scene.registry.level >= OWN_PROFILE_SINCE;
  const beside = {
    ...(isBeside && { action: ask.action }),
    ...(isOther && { profile: profile.id }),
    ...(id !== nextNodeOf(cluster) && { id }),
  };
  const batch: Command[] = [
    { type: "elasticcluster.set", id: cluster.id, desired_capacity: sizeWithOneMore(ask.scene, cluster) },
    ...growCommand(cluster, growth, beside),
    { type: "elasticnode.set", id, role, metadata },
  ];
  if (isBeside) return nodeSteps(id, NODE_TIMEOUT_S, ...batch);
  const begin = { name, status: "resizing", reason: "Adding nodes" } as const;
  return clusterSteps(ask, cluster, begin, [batch]);
}

/** Plans `NODE_DELETE`. Lowers the cluster's desired size by one, unless its deletion policy disables that. */
export function deleteNodePlan(ask: Ask, node: ElasticNode, isForced = false): readonly StepWish[] {
  const name = "NODE_DELETE";
  const { registry } = ask.scene;
  const cluster = node.cluster === null ? undefined : registry.elasticClusters.get(node.cluster);
  if (cluster === undefined)
    return nodeSteps(node.id, NODE_TIMEOUT_S, ...dropCommands(ask, [node], isForced));
  const { deletion } = actingPolicies(registry, cluster);
  const desired = Math.max(0, nodesOfCluster(registry, cluster.id).length - 1);
  const set: Command = { type: "elasticcluster.set", id: cluster.id, desired_capacity: desired };
  const begin = { name, status: "resizing", reason: "Removing nodes" } as const;
  return removal(ask, cluster, begin, {
    victims: [node.id],
    isForced,
    destroys: true,
    graceS: deletion?.graceS ?? 0,
    hook: deletion?.hook ?? null,
    also: deletion?.reducesDesired === false ? [] : [set],
  });
}

/** Plans `NODE_UPDATE`. A new profile recreates the node's instance. */
export function updateNodePlan(
  ask: Ask,
  node: ElasticNode,
  changes: Omit<CommandOf<"elasticnode.set">, "type" | "id">,
  profile: Profile | null,
): readonly StepWish[] {
  const set: Command = { type: "elasticnode.set", id: node.id, ...changes };
  const anew = profile === null ? [] : recreation(ask, [node], { profile, work: "update" });
  return anew.length === 0 ? [commands(set)] : nodeSteps(node.id, NODE_TIMEOUT_S, set, ...anew);
}

/** Plans the `NODE_CHECK` action. */
export function checkNodePlan(ask: Ask, node: ElasticNode): readonly StepWish[] {
  return [commands(foundCommand(ask.scene, [node]))];
}

/** Plans `NODE_RECOVER`. With `check`, a node that its host reports as running is not recovered. */
export function recoverNodePlan(
  ask: Ask,
  node: ElasticNode,
  { operation, check }: { readonly operation: Health["recovery"]; readonly check: boolean },
): readonly StepWish[] {
  const found = foundCommand(ask.scene, [node]);
  const isWell = check && found.nodes[0]?.status === "active";
  if (isWell) return [commands(found)];
  return nodeSteps(node.id, NODE_TIMEOUT_S, ...recovery(ask, [node], operation));
}

/** Plans the `NODE_OPERATION` action. */
export function operateNodePlan(
  ask: Ask,
  node: ElasticNode,
  operation: CommandOf<"elasticnode.operate">["operation"],
): readonly StepWish[] {
  const command = operateCommand(ask, [node.id], { operation, work: "operate" });
  return nodeSteps(node.id, NODE_TIMEOUT_S, command);
}
