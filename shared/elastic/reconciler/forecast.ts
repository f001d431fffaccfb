import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { ruleOf, type Command } from "#shared/registry/command-catalog.ts";
import { nodesOfCluster } from "#shared/registry/queries/elastic-clusters.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { beginTransaction } from "#shared/registry/state-transaction.ts";
import { recordedMember } from "./group-members.ts";
import { nextStep } from "./next-step.ts";

/** Enough for the largest group, whose rounds are limited to 100 instances. */
const ROUNDS_MAX = 200;

/**
 * Runs the reconciler ahead after a change, as if every instance started and stopped at once. Returns the commands
 * that lead to the final state, for a dry run, and why that state cannot be reached if so.
 */
export function forecastChange(
  view: ClusterView,
  change: Command & { readonly id: string },
  at: EpochMs,
): { readonly commands: readonly Command[]; readonly failure: string | null } {
  const transaction = beginTransaction(view.registry);
  const { state } = transaction;
  const commands: Command[] = [];
  const run = (command: Command): boolean => {
    commands.push(command);
    return (
      ruleOf(command.type)?.reduce(state, command, { index: state.index + 1, at, by: "agent" }).ok === true
    );
  };
  try {
    if (!run(change)) return { commands, failure: null };
    for (let round = 0; round < ROUNDS_MAX; round += 1) {
      for (const command of completionsOf(state, nodesOfCluster(state, change.id))) run(command);
      const group = state.elasticClusters.get(change.id);
      if (!isReconciled(group)) break;
      const step = nextStep({ ...view, registry: state }, group, {
        // The records of deleted nodes stay, since they distinguish a replacement from a deletion.
        nodes: nodesOfCluster(state, group.id).filter(({ work }) => work !== "delete"),
        describe: ({ move: _move, ...node }, { surges }) => recordedMember(state, group, node, surges),
        overrides: { batch: Math.max(1, group.desired) },
      });
      if (step.reason === "no_capacity") return { commands, failure: step.detail ?? "" };
      if (step.commands.length === 0) break;
      run(step);
    }
    return { commands, failure: null };
  } finally {
    transaction.rollback();
  }
}

/** Stands in for the hosts and the leader's observations. */
function completionsOf({ instances }: RegistryState, nodes: readonly ElasticNode[]): readonly Command[] {
  const ids = new Set(nodes.map(({ id }) => id));
  const deleted = [...instances.values()].filter(
    ({ deleting, metadata }) => deleting && ids.has(metadata["elastic_node"] ?? ""),
  );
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
  ];
}
