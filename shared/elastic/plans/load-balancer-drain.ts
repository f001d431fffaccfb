import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { effectivePolicies } from "#shared/elastic/effective-policies.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { nodesOfCluster } from "#shared/registry/queries/elastic-clusters.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import { commands, pauseSteps, type PlanContext } from "./action-steps.ts";

/** Time that load-balanced nodes get to finish in-flight requests before they are stopped. */
export const DRAIN_S = 2;
/** Time that load balancers get to add a node before another is drained. */
export const JOIN_S = 1;

export function drainSteps(
  nodes: readonly string[],
  action: string,
  ...before: readonly Command[]
): readonly StepSpec[] {
  return [
    commands(...before, { type: "elasticnode.drain", nodes: [...nodes], action }),
    ...pauseSteps(DRAIN_S),
  ];
}

/** Inserts a load balancer drain before each step that stops nodes, unless it stops all of the cluster's nodes. */
export function withDraining(
  { clusterView, action }: PlanContext,
  cluster: ElasticCluster,
  steps: readonly StepSpec[],
): readonly StepSpec[] {
  if (effectivePolicies(clusterView.registry, cluster).balancing === null) return steps;
  const count = nodesOfCluster(clusterView.registry, cluster.id).length;
  return steps.flatMap((step) => {
    if (step.do !== "commands") return [step];
    const nodes = step.commands.flatMap(stoppedBy);
    if (nodes.length === 0 || nodes.length >= count) return [step];
    const isStop = (command: Command): boolean => stoppedBy(command).length > 0;
    const before = step.commands.filter((command) => !isStop(command));
    return [...drainSteps(nodes, action, ...before), commands(...step.commands.filter(isStop))];
  });
}

/** Returns the IDs of the nodes whose instances a command stops, even briefly. */
function stoppedBy(command: Command): string[] {
  if (command.type === "elasticnode.recreate") return command.nodes.flatMap(({ ids }) => ids);
  return command.type === "elasticnode.operate" && command.operation !== "start" ? command.nodes : [];
}
