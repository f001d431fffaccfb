import { balancingOf } from "#shared/elastic/effective-policies.ts";
import { instanceSteps, type InstanceOrder } from "#shared/instances/leader-placement-steps.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { elasticNodeOf } from "#shared/registry/queries/elastic-clusters.ts";
import { ROLLOUTS_SINCE } from "#shared/registry/records/elastic-cluster.ts";
import { commands, idleStep, orderStep, pauseSteps, type PlanContext } from "./action-steps.ts";
import { drainSteps, JOIN_S } from "./load-balancer-drain.ts";
import { planSpares, spareRemovalSteps } from "./spare-nodes.ts";

type MoveOrder = Extract<InstanceOrder, { readonly what: "move_instance" }>;
type Plan = ReturnType<typeof instanceSteps>;

/**
 * Plans a move. If that restarts an instance which serves a load balancer, the move becomes an action of its cluster,
 * so that only one of them moves at a time, and a spare takes its requests meanwhile.
 */
export function movePlan(context: PlanContext, order: MoveOrder): Plan {
  const { clusterView, action } = context;
  const { registry } = clusterView;
  const plain = instanceSteps(clusterView, order);
  const node = elasticNodeOf(registry, order.instance);
  const cluster = registry.elasticClusters.get(node?.cluster ?? "");
  const profile = registry.profiles.get(node?.profile ?? "");
  const target = restartHostIn(plain);
  if (!node || !cluster || !profile || target === undefined || registry.level < ROLLOUTS_SINCE) return plain;
  if (node.status !== "active" || balancingOf(registry, cluster.id) === null) return plain;
  const { id } = cluster;
  if (cluster.action !== null)
    return {
      steps: [orderStep(cluster, order)],
      log: [`waiting for another action on scaling group ${cluster.name}`],
    };
  const stillFits = (view: ClusterView) =>
    restartHostIn(instanceSteps(view, { ...order, where: { ...order.where, host: target } })) ?? null;
  const { ids = [], creation = [] } = planSpares(context, cluster, { profile, count: 1 }, stillFits) ?? {};
  const begin = { name: "NODE_MOVE", status: "operating", reason: `Moving ${node.name}` } as const;
  const untilServing: readonly StepSpec[] = [idleStep(cluster), ...pauseSteps(JOIN_S)];
  const steps = [
    commands({ type: "elasticcluster.begin", id, action, ...begin }, ...creation),
    ...untilServing,
    ...drainSteps([node.id], action),
    ...plain.steps,
    // The instance already runs. This operation waits for its health check, and records its new port.
    commands({ type: "elasticnode.operate", nodes: [node.id], action, work: "operate", operation: "start" }),
    ...untilServing,
    ...spareRemovalSteps(context, cluster, ids),
    commands({ type: "elasticcluster.end", id, action }),
  ];
  return { steps, log: plain.log };
}

/** Returns the host on which a plan restarts its instance, if it does. */
function restartHostIn({ steps }: Plan): string | undefined {
  const all = steps.flatMap((step) => (step.do === "commands" ? step.commands : []));
  return all.find((command) => command.type === "instance.release")?.next ?? undefined;
}
