import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { effectivePolicies } from "#shared/scaling-groups/effective-policies.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { commands, pauseSteps, type PlanContext } from "./action-steps.ts";
import { updateTimingOf } from "#shared/scaling-groups/update-timing.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";

/** The leader ends a drain when its time is up. A job waits this much longer for that. */
const DRAIN_MARGIN_S = 5;
/** Time that load balancers get to add a node before another is drained. */
export const JOIN_S = 1;

export function drainSteps(
  context: PlanContext,
  cluster: ScalingGroup,
  nodes: readonly string[],
  ...before: readonly Command[]
): readonly StepSpec[] {
  const drain: Command = { type: "elasticnode.drain", nodes: [...nodes], action: context.action };
  return [commands(...before, drain), ...untilDrained(context, cluster)];
}

/** Waits until the leaving nodes have finished their requests, and for at least `graceS`. */
export function untilDrained(
  { clusterView: { registry } }: PlanContext,
  cluster: ScalingGroup,
  graceS = 0,
): readonly StepSpec[] {
  const conditions = [
    {
      topic: SCALING_GROUPS_TOPIC,
      id: cluster.id,
      is: { field: "draining", in: [0], or_gone: true as const },
    },
  ];
  const timeout_ms = (updateTimingOf(registry, cluster).drainS + DRAIN_MARGIN_S) * 1000;
  return [...pauseSteps(graceS), { do: "until", conditions, timeout_ms, lenient: true }];
}

/** Inserts a load balancer drain before each step that stops nodes, unless it stops all of the cluster's nodes. */
export function withDraining(
  context: PlanContext,
  cluster: ScalingGroup,
  steps: readonly StepSpec[],
): readonly StepSpec[] {
  const { clusterView } = context;
  if (effectivePolicies(clusterView.registry, cluster).balancing === null) return steps;
  const count = nodesOfCluster(clusterView.registry, cluster.id).length;
  return steps.flatMap((step) => {
    if (step.do !== "commands") return [step];
    const nodes = step.commands.flatMap(stoppedBy);
    if (nodes.length === 0 || nodes.length >= count) return [step];
    const isStop = (command: Command): boolean => stoppedBy(command).length > 0;
    const before = step.commands.filter((command) => !isStop(command));
    return [...drainSteps(context, cluster, nodes, ...before), commands(...step.commands.filter(isStop))];
  });
}

/** Returns the IDs of the nodes whose instances a command stops, even briefly. */
function stoppedBy(command: Command): string[] {
  if (command.type === "elasticnode.recreate") return command.nodes.flatMap(({ ids }) => ids);
  return command.type === "elasticnode.operate" && command.operation !== "start" ? command.nodes : [];
}
