import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { Prng } from "#shared/lib/prng.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import type { ScalingGroup, ScalingGroupStatus } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import { SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC } from "#shared/registry/tables.ts";

// Builds the steps of scaling group actions. An action makes its registry changes in one log entry, then waits until the
// leader sees the instances in their desired state.

export interface PlanContext {
  readonly clusterView: ClusterView;
  /** ID of the Senlin action being planned. */
  readonly action: string;
  readonly random: Prng;
}

export const NODE_TIMEOUT_S = 3600;

export function failureSteps(reason: string): readonly StepSpec[] {
  return [{ do: "fail", error: { kind: "elastic_refused", facts: { reason } } }];
}

export function commands(...all: readonly Command[]): StepSpec {
  return { do: "commands", commands: all };
}

/** Returns commands that delete group nodes. If forced, those on unresponsive hosts are removed immediately. */
export function deleteNodeCommands(
  { clusterView, action }: PlanContext,
  nodes: readonly GroupNode[],
  isForced: boolean,
  retains = false,
): readonly Command[] {
  const isLost = ({ instance }: GroupNode): boolean => {
    const known = clusterView.registry.instances.get(instance);
    const peer = known === undefined ? null : assignedHostOf(known);
    return peer !== null && liveReportOf(clusterView, peer) === null;
  };
  return [...Map.groupBy(nodes, (node) => isForced && isLost(node))].map(([force, group]) => ({
    type: "elasticnode.delete",
    nodes: group.map(({ id }) => id),
    action,
    force,
    ...(retains && { retain: true }),
  }));
}

/** The action name and status that a cluster shows while an action runs. */
export interface ActionStart {
  readonly name: string;
  readonly status: ScalingGroupStatus;
  readonly reason: string;
  readonly force?: true;
}

export function pauseSteps(seconds: number): readonly StepSpec[] {
  return seconds > 0 ? [{ do: "pause", ms: seconds * 1000 }] : [];
}

/** Returns a step that the leader plans when it is due, for a cluster that the job's operation need not name. */
export function orderStep({ id, timeoutS }: Pick<ScalingGroup, "id" | "timeoutS">, order: object): StepSpec {
  return { do: "plan", order: { ...order, cluster: id }, timeout_ms: Math.max(1, timeoutS * 1000) };
}

/** Waits until the nodes have finished the work of the cluster's action. */
export function idleStep({ id, timeoutS }: Pick<ScalingGroup, "id" | "timeoutS">): StepSpec {
  return {
    do: "until",
    conditions: [{ topic: SCALING_GROUPS_TOPIC, id, is: { field: "working", in: [0], or_gone: true } }],
    timeout_ms: Math.max(1, timeoutS * 1000),
  };
}

/**
 * Returns steps that lock the cluster for the action and apply each batch in turn, waiting for its nodes. `before`
 * supplies the steps preceding each batch after the first.
 */
export function clusterSteps(
  { action }: PlanContext,
  { id, timeoutS }: Pick<ScalingGroup, "id" | "timeoutS">,
  begin: ActionStart,
  batches: readonly (readonly Command[])[],
  before: (index: number) => readonly StepSpec[] = () => [],
): readonly StepSpec[] {
  const done = idleStep({ id, timeoutS });
  return [
    commands({ type: "elasticcluster.begin", id, action, ...begin }, ...(batches[0] ?? [])),
    done,
    ...batches.slice(1).flatMap((batch, i) => [...before(i + 1), commands(...batch), done]),
    commands({ type: "elasticcluster.end", id, action }),
    commands({ type: "elasticcluster.conclude", id }),
  ];
}

/** Returns steps that apply commands to a single node and wait for them to take effect. */
export function nodeSteps(id: string, timeoutS: number, ...all: readonly Command[]): readonly StepSpec[] {
  return [
    commands(...all),
    {
      do: "until",
      conditions: [{ topic: GROUP_NODES_TOPIC, id, is: { field: "work", in: [null], or_gone: true } }],
      timeout_ms: Math.max(1, timeoutS * 1000),
    },
    commands({ type: "elasticnode.conclude", id }),
  ];
}
