import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { tryCommand, type Command } from "#shared/registry/command-catalog.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { beginTransaction } from "#shared/registry/state-transaction.ts";
import { recordedNodeState } from "./node-states.ts";
import { nextStep } from "./next-step.ts";
import type { Steps } from "#shared/lib/time-slicing.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { failureSteps } from "#shared/scaling-groups/plans/action-steps.ts";
import { deletingInstances } from "#shared/registry/queries/instances.ts";
import { STEP_SIZE } from "./reconcile-group.ts";
import { nodeIdOf } from "#shared/registry/queries/instance-owners.ts";

/** Enough for the largest group, even if few of its instances find another host in each round. */
const ROUNDS_MAX = 200;

/**
 * Runs the reconciler ahead after a change, as if every instance started and stopped at once. Returns job steps
 * for a dry run: the commands that lead to the final state, a wait for them, and a failure if that state cannot be reached.
 */
export function* forecastChange(
  view: ClusterView,
  change: Command & { readonly id: string },
  at: EpochMs,
): Steps<readonly StepSpec[]> {
  const transaction = beginTransaction(view.registry);
  const { state } = transaction;
  const all: Command[] = [];
  const steps: readonly StepSpec[] = [
    { do: "commands", commands: all },
    { do: "until", conditions: [], timeout_ms: 1 },
  ];
  const run = (command: Command): boolean => {
    all.push(command);
    return tryCommand(state, command, at) === null;
  };
  try {
    if (!run(change)) return steps;
    for (let round = 0; round < ROUNDS_MAX; round += 1) {
      for (const command of completionsOf(state, change.id)) yield void run(command);
      const group = state.scalingGroups.get(change.id);
      if (!isReconciled(group)) break;
      const step = nextStep({ ...view, registry: state }, group, {
        nodes: nodesOfCluster(state, group.id),
        describe: ({ move: _move, ...node }, { surges }) => recordedNodeState(state, group, node, surges),
        overrides: { batch: Math.max(1, group.desired), stepSize: Infinity },
      });
      if (step.reason === "no_capacity") return [...steps, ...failureSteps(step.detail ?? "")];
      if (step.commands.length === 0) break;
      for (let from = 0; from < step.commands.length; from += STEP_SIZE) {
        yield;
        const { revision = 0 } = state.scalingGroups.get(group.id)?.desiredState ?? {};
        run({ ...step, revision, commands: step.commands.slice(from, from + STEP_SIZE) });
      }
    }
    return steps;
  } finally {
    transaction.rollback();
  }
}

/** Stands in for the hosts and the leader's observations. */
function completionsOf(state: RegistryState, group: string): readonly Command[] {
  const nodes = nodesOfCluster(state, group);
  const removed = nodes.flatMap(({ id, work }) => (work === "delete" ? id : []));
  const ids = new Set(nodes.map(({ id }) => id));
  const deleted = deletingInstances(state).filter((one) => ids.has(nodeIdOf(one) ?? ""));
  const started = nodes.filter(({ work }) => work !== null && work !== "delete");
  const drained = nodes.flatMap(({ id, leaving, leavingAt: since = 0, isDrained }) =>
    leaving === null || isDrained ? [] : { id, since },
  );
  return [
    ...deleted.map(({ uuid, term }) => ({ type: "instance.deleted", uuid, term }) as const),
    {
      type: "elasticnode.finished",
      nodes: started.map(({ id, instance }) => ({ id, instance, failure: null })),
    },
    { type: "elasticnode.drained", nodes: drained },
    // A deleted node makes room in its group, but its record stays: it distinguishes a replacement from a deletion.
    ...(removed.length === 0 ? [] : [{ type: "elasticcluster.leave", id: group, nodes: removed } as const]),
  ];
}
