import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { JOB_COMMANDS_MAX, JOB_STEPS_MAX } from "#shared/registry/limits.ts";

/** So many nodes use up a log entry's budget, and the job continues in the next entry. */
const NODES_PER_STEP = JOB_COMMANDS_MAX;

/** Splits the steps that change hundreds of nodes, since every agent applies a step without yielding. */
export function splitLargeSteps(steps: readonly StepSpec[]): readonly StepSpec[] {
  const split = steps.flatMap((step): StepSpec[] => {
    if (step.do !== "commands") return [step];
    const parts: Command[][] = [[]];
    for (const command of step.commands) {
      const [first, ...later] = partsOf(command);
      parts.at(-1)?.push(first !== undefined && later.length > 0 ? first : command);
      parts.push(...later.map((part) => [part]));
    }
    return parts.map((commands) => ({ ...step, commands }));
  });
  return split.length <= JOB_STEPS_MAX ? split : steps;
}

function partsOf(command: Command): readonly Command[] {
  if (command.type === "elasticnode.delete" || command.type === "elasticnode.operate")
    return chunksOf(command.nodes).map((nodes) => ({ ...command, nodes }));
  if (command.type === "elasticnode.recreate") {
    const single = command.nodes.flatMap(({ ids, place }) => ids.map((id) => ({ ids: [id], place })));
    return chunksOf(single).map((nodes) => ({ ...command, nodes }));
  }
  if (command.type !== "elasticcluster.grow") return [command];
  const single = command.nodes.flatMap((spot) => Array.from({ length: spot.count }, () => spot));
  return chunksOf(single).map((spots, i) => ({
    ...command,
    next_index: command.next_index + i * NODES_PER_STEP,
    nodes: [...Map.groupBy(spots, (spot) => spot)].map(([spot, { length }]) => ({ ...spot, count: length })),
  }));
}

function chunksOf<T>(items: readonly T[]): T[][] {
  return [...Map.groupBy(items, (_, i) => Math.floor(i / NODES_PER_STEP)).values()];
}
