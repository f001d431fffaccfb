import type { StepWish } from "#shared/jobs/wish.ts";
import type { Command } from "#shared/registry/commands.ts";
import { nodesOfCluster } from "#shared/registry/queries/elastic.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import { actingPolicies, type Acting, type Hook, type Scaling } from "#shared/elastic/acting.ts";
import { faultIn, resized, type SizeWish } from "#shared/elastic/sizes.ts";
import { victimsOf } from "#shared/elastic/victims.ts";
import { clusterSteps, dropCommands, failing, pauseOf, type Ask, type Begin } from "./action.ts";
import { farewell } from "./farewell.ts";
import { DRAIN_S } from "./draining.ts";
import { growCommand, growthOf } from "./growth.ts";

type Sizes = Pick<ElasticCluster, "minSize" | "maxSize" | "desired">;

/** Plans the `CLUSTER_RESIZE` action. */
export function resizePlan(ask: Ask, cluster: ElasticCluster, wish: SizeWish): readonly StepWish[] {
  const nodes = nodesOfCluster(ask.scene.registry, cluster.id);
  const sizes = resized(cluster, nodes.length, wish);
  const begin: Begin = { name: "CLUSTER_RESIZE", status: "resizing", reason: "Cluster resize started." };
  if (typeof sizes === "string") return failing(sizes);
  return sizing(ask, cluster, nodes, { sizes, begin, also: [] });
}

/** Plans `CLUSTER_SCALE_OUT` or `CLUSTER_SCALE_IN`. A null `count` uses the scaling policy's step, or one node. */
export function scalePlan(
  ask: Ask,
  cluster: ElasticCluster,
  { event, count }: { readonly event: Scaling["event"]; readonly count: number | null },
): readonly StepWish[] {
  const nodes = nodesOfCluster(ask.scene.registry, cluster.id);
  const { scaling } = actingPolicies(ask.scene.registry, cluster);
  const grows = event === "CLUSTER_SCALE_OUT";
  const policy = scaling.find((one) => one.event === event) ?? null;
  const step = stepOf(policy, nodes.length, count);
  const asked = nodes.length + (grows ? step : -step);
  const invalid = `Count (${step}) invalid for action ${event}.`;
  const refusal = step <= 0 ? invalid : policyFault(ask, cluster, policy, asked);
  const target = Math.max(0, asked);
  const { minSize, maxSize } = cluster;
  const fitted = Math.max(minSize, maxSize < 0 ? target : Math.min(target, maxSize));
  const desired = policy?.bestEffort === true ? fitted : target;
  const reason = grows ? "Cluster scale out started." : "Cluster scale in started.";
  const acted = scaling.map((one): Command => ({
    type: "elasticcluster.set_policy",
    id: cluster.id,
    policy: one.policy,
    acted: true,
  }));
  if (refusal !== null) return failing(refusal);
  return sizing(ask, cluster, nodes, {
    sizes: { minSize, maxSize, desired },
    begin: { name: event, status: "resizing", reason },
    also: acted,
  });
}

/**
 * Returns why a scaling policy without `best_effort` rejects this size, or null. Without a policy, scale-in stops at
 * zero nodes.
 */
function policyFault(
  { scene }: Ask,
  cluster: ElasticCluster,
  policy: Scaling | null,
  desired: number,
): string | null {
  if (policy === null || policy.bestEffort) return null;
  const fault = faultIn(cluster, { desired, minSize: null, maxSize: null, strict: true });
  const name = scene.registry.policies.get(policy.policy)?.name ?? policy.policy;
  return fault === null ? null : policyFailure(`Failed policy '${name}': ${fault}`);
}

/** Returns how many nodes to scale by. The request's count overrides the policy. */
function stepOf(policy: Scaling | null, current: number, count: number | null): number {
  if (count !== null) return count;
  if (policy === null) return 1;
  const { type, number, minStep } = policy.adjustment;
  if (type === "EXACT_CAPACITY") return Math.abs(number - current);
  if (type === "CHANGE_IN_CAPACITY") return number;
  return Math.max(Math.abs(Math.trunc((current * number) / 100)), minStep);
}

/** Returns the scaling policy whose cooldown blocks this event, or null. */
export function coolingPolicy(
  { scaling }: Pick<Acting, "scaling">,
  event: string,
  nowMs: number,
): Scaling | null {
  const isCooling = ({ event: own, lastOp, cooldownS }: Scaling): boolean =>
    own === event && lastOp !== null && nowMs - lastOp < cooldownS * 1000;
  return scaling.find(isCooling) ?? null;
}

/** Returns the steps that bring a cluster to its new desired size. */
function sizing(
  ask: Ask,
  cluster: ElasticCluster,
  nodes: readonly ElasticNode[],
  { sizes, begin, also }: { readonly sizes: Sizes; readonly begin: Begin; readonly also: readonly Command[] },
): readonly StepWish[] {
  const { registry } = ask.scene;
  const { id, profile } = cluster;
  const { desired, minSize, maxSize } = sizes;
  const set: Command = {
    type: "elasticcluster.set",
    id,
    min_size: minSize,
    max_size: maxSize,
    ...(desired < 0 ? {} : { desired_capacity: desired }),
  };
  const policies = actingPolicies(registry, cluster);
  const more = desired - nodes.length;
  if (more >= 0) {
    const made = registry.profiles.get(profile);
    if (made === undefined) return failing(`The profile ${profile} could not be found.`);
    // Skip placement for a size that the cluster's limits will reject.
    const isPossible = maxSize < 0 || desired <= maxSize;
    const growth = growthOf(ask.scene, made, isPossible ? more : 0, { nodes, policies });
    if (typeof growth === "string") return failing(policyFailure(growth));
    return clusterSteps(ask, cluster, begin, [[set, ...also, ...growCommand(cluster, growth)]]);
  }
  const { deletion } = policies;
  const criteria = deletion?.criteria ?? "RANDOM";
  const victims = victimsOf(registry, nodes, -more, { criteria, policies, random: ask.random }).map(
    (node) => node.id,
  );
  return removal(ask, cluster, begin, {
    victims,
    destroys: deletion?.destroys ?? true,
    graceS: deletion?.graceS ?? 0,
    hook: deletion?.hook ?? null,
    also: [set, ...also],
  });
}

/** Returns steps that remove nodes from a cluster, after the grace period and any deletion hook. */
export function removal(
  ask: Ask,
  cluster: ElasticCluster,
  begin: Begin,
  {
    victims,
    destroys,
    graceS,
    hook,
    also,
    isForced = false,
  }: {
    readonly victims: readonly string[];
    readonly destroys: boolean;
    readonly graceS: number;
    readonly hook: Hook | null;
    readonly also: readonly Command[];
    readonly isForced?: boolean;
  },
): readonly StepWish[] {
  const { id } = cluster;
  const ids = [...victims];
  const nodes = ids.flatMap((node) => ask.scene.registry.elasticNodes.get(node) ?? []);
  const gone = destroys
    ? dropCommands(ask, nodes, isForced)
    : [{ type: "elasticcluster.leave", id, nodes: ids } as const];
  const batch = ids.length === 0 ? [] : gone;
  const isBalanced =
    destroys && ids.length > 0 && actingPolicies(ask.scene.registry, cluster).balancing !== null;
  const drained = isBalanced ? [{ type: "elasticnode.drain", nodes: ids, action: ask.action } as const] : [];
  const waitS = isBalanced ? Math.max(graceS, DRAIN_S) : graceS;
  const first = [...also, ...drained];
  if (hook !== null && ids.length > 0 && !isForced) {
    const steps = clusterSteps(ask, cluster, begin, [first, []], () => pauseOf(waitS));
    // The deletion hook's steps replace the empty second batch.
    const place = steps.findLastIndex((step) => step.do === "commands" && step.commands.length === 0);
    return steps.toSpliced(place, 1, ...farewell(ask, cluster, { nodes: ids, destroys, hook }));
  }
  return waitS > 0 && ids.length > 0
    ? clusterSteps(ask, cluster, begin, [first, batch], () => pauseOf(waitS))
    : clusterSteps(ask, cluster, begin, [[...also, ...batch]]);
}

export function policyFailure(reason: string): string {
  return `Policy check failure: ${reason}`;
}
