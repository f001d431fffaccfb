import { byText } from "#shared/lib/canonical-json.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";
import { isActiveRun } from "#shared/lib/run-status.ts";
import type { Run, Task } from "#shared/registry/records/task.ts";
import type { RegistryState } from "#shared/registry/state.ts";

type State = Pick<Readonly<RegistryState>, "tasks" | "runs">;

const tasksByName = defineIndex((one: Task) => [one.name]);
const runsByOwner = defineIndex((one: Run) => [one.owner.id]);
const runsByInstance = defineIndex((one: Run) => [one.instance?.uuid]);
const runsByActivity = defineIndex((one: Run) => [isActiveRun(one) ? "active" : undefined]);

export function taskNamed({ tasks }: Pick<State, "tasks">, name: string): Task | undefined {
  const [task] = tasksByName(tasks).get(name);
  return task;
}

export function allTasks({ tasks }: Pick<State, "tasks">): Task[] {
  return [...tasks.values()].toSorted((a, b) => byText(a.name, b.name));
}

export const byNewestRun = (a: Run, b: Run): number => b.id - a.id;

/** Returns the runs of a task or a scaling group, newest first. */
export function runsOf({ runs }: State, ownerId: string): Run[] {
  return [...runsByOwner(runs).get(ownerId)].toSorted(byNewestRun);
}

/** Returns the run that has, or had, the instance with this UUID. */
export function runOf({ runs }: State, uuid: string): Run | undefined {
  const [run] = runsByInstance(runs).get(uuid);
  return run;
}

/** Returns the runs that have not ended, oldest first. */
export function activeRuns({ runs }: State): Run[] {
  return [...runsByActivity(runs).get("active")].toSorted((a, b) => a.id - b.id);
}

export function hasStarted({ started }: Pick<Task, "started">, dueAt: number): boolean {
  return started.some(({ first, last }) => first <= dueAt && dueAt <= last);
}

/** Returns the run that says whether a task works: its newest that has ended without a user's help. */
export function lastOutcomeOf(state: State, { id }: Pick<Task, "id">): Run | undefined {
  return runsOf(state, id).find((run) => !isActiveRun(run) && run.status !== "stopped");
}
