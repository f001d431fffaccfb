import { identifiedBy, requestedLoss, type Loss } from "#shared/model/data-loss-warning.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { runsOf } from "#shared/registry/queries/tasks.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Returns what is lost if a command deletes a task. An active run's loss is that of its instance. */
export function taskRemovalLosses(state: Readonly<RegistryState>, command: Command): Loss[] {
  const task = command.type === "task.remove" ? state.tasks.get(command.id) : undefined;
  if (task === undefined || runsOf(state, task.id).length === 0) return [];
  const text = `Task ${task.name} is deleted with the record and the output of its runs.`;
  return [identifiedBy(requestedLoss("data", text), text, task.id)];
}
