import { balancingOf } from "#shared/scaling-groups/effective-policies.ts";
import { instanceSteps, type InstanceOrder } from "#shared/instances/leader-placement-steps.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { commands, idleStep, orderStep, pauseSteps, type PlanContext } from "./action-steps.ts";
import { drainSteps, JOIN_S } from "./load-balancer-drain.ts";
import { planSpares, spareRemovalSteps } from "./spare-nodes.ts";
import { healthCheckOf } from "#shared/scaling-groups/health-check.ts";
import { updateTimingOf } from "#shared/scaling-groups/update-timing.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Condition } from "#shared/registry/records/job.ts";
import { splitPreparation } from "#shared/instances/image-preparation.ts";
import { groupStopTimeoutOf } from "#shared/registry/queries/stop-timeouts.ts";
import { GROUP_NODES_TOPIC, SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";

/** How long a spare's host may take to fetch its image and start it. */
const SPARE_START_S = 600;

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
  const node = groupNodeOf(registry, order.instance);
  const cluster = registry.scalingGroups.get(node?.cluster ?? "");
  const profile = registry.profiles.get(node?.profile ?? "");
  const target = restartHostIn(plain);
  if (!node || !cluster || !profile || target === undefined) return plain;
  if (isReconciled(cluster))
    return reconciledMove(context, { group: cluster, node }, { order, plain, target });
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
  const { preparation, move } = splitPreparation(plain.steps);
  const steps = [
    commands({ type: "elasticcluster.begin", id, action, ...begin }, ...creation),
    ...preparation,
    ...untilServing,
    ...drainSteps(context, cluster, [node.id]),
    ...move,
    // The instance already runs. This operation waits for its health check, and records its new port.
    commands({ type: "elasticnode.operate", nodes: [node.id], action, work: "operate", operation: "start" }),
    ...untilServing,
    ...spareRemovalSteps(context, cluster, ids),
    commands({ type: "elasticcluster.end", id, action }),
  ];
  return { steps, log: plain.log };
}

/** The reconciler takes the node out of service when a spare is ready, and removes the spare afterwards. */
function reconciledMove(
  { clusterView: { registry }, action }: PlanContext,
  { group, node }: { readonly group: ScalingGroup; readonly node: GroupNode },
  { order, plain, target }: { readonly order: MoveOrder; readonly plain: Plan; readonly target: string },
): Plan {
  const { id } = node;
  const { startS, drainS } = updateTimingOf(registry, group);
  const stopS = groupStopTimeoutOf(registry, group) ?? 0;
  const timeout_ms = (startS + drainS + stopS + SPARE_START_S) * 1000;
  const until = (is: Condition["is"]): StepSpec => ({
    do: "until",
    conditions: [{ topic: GROUP_NODES_TOPIC, id, is }],
    timeout_ms,
  });
  // An instance that is already on its way out needs no other host.
  if (node.work === "delete")
    return { steps: [until({ gone: true })], log: [`${node.name} is being deleted`] };
  if (node.status === "error" || node.status === "warning") return plain;
  const pin = order.where.host === undefined ? {} : { pinned_to: target };
  const finish = commands({ type: "scalinggroup.finish_move", node: id, action, ...pin });
  if (healthCheckOf(registry, node) === null && node.leaving !== group.id)
    return { ...plain, steps: [...plain.steps, finish] };
  const withoutSpares: Condition = {
    topic: SCALING_GROUPS_TOPIC,
    id: group.id,
    is: { field: "hasSpares", in: [false], or_gone: true },
  };
  const { preparation, move } = splitPreparation(plain.steps);
  const steps = [
    ...preparation,
    commands({ type: "scalinggroup.request_move", node: id, action, to: target }),
    until({ field: "isDrained", in: [true], or_gone: true }),
    ...move,
    finish,
    until({ field: "work", in: [null], or_gone: true }),
    commands({ type: "elasticnode.conclude", id }),
    { do: "until", conditions: [withoutSpares], timeout_ms, lenient: true } satisfies StepSpec,
  ];
  return { steps, log: plain.log };
}

/** Returns the host on which a plan restarts its instance, if it does. */
function restartHostIn({ steps }: Plan): string | undefined {
  const all = steps.flatMap((step) => (step.do === "commands" ? step.commands : []));
  return all.find((command) => command.type === "instance.release")?.next ?? undefined;
}
