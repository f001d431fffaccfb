import { isActiveRun } from "#shared/lib/run-status.ts";
import type { Run, Task } from "#shared/registry/records/task.ts";
import { because, changedFields, type Describer, type Describers } from "./describer.ts";

const TASK_FIELDS = {
  template: "what it runs",
  schedule: "schedule",
  timeZone: "time_zone",
  timeoutS: "timeout_s",
};

const tasks: Describer<Task> = {
  created: ({ name }) => [`task ${name} was created`],
  changed: (before, after) => [changedFields(`task ${after.name}`, before, after, TASK_FIELDS)],
  deleted: ({ name }) => [`task ${name} was deleted`],
};

/** A user's command is not quoted, since its arguments may hold secrets. */
function describeRun(run: Run): string | false {
  const { owner, number, status, by, reason, missedCount = 1 } = run;
  const subject = {
    task: `task ${owner.name}: run ${number}`,
    group: `${owner.name}: a command of ${by}`,
    release: `${owner.name}: before_release`,
  }[owner.kind];
  if (isActiveRun(run))
    return (
      status === "running" &&
      owner.kind !== "release" &&
      `${subject} started${by === null || owner.kind !== "task" ? "" : `, requested by ${by}`}`
    );
  if (status === "missed")
    return because(
      `task ${owner.name}: ${missedCount === 1 ? "a run was" : `${missedCount} runs were`} missed`,
      reason,
    );
  // The end of a command's session stops its instance, and only its user gets the exit code.
  if (status === "stopped")
    return `${subject} ${owner.kind !== "group" ? `was ${reason || status}` : "ended"}`;
  return status === "succeeded" ? `${subject} succeeded` : because(`${subject} failed`, reason);
}

const runs: Describer<Run> = {
  created: (run) => [describeRun(run)],
  changed: (before, after) => [
    (before.status !== after.status || before.missedCount !== after.missedCount) && describeRun(after),
  ],
};

export const TASK_EVENTS: Describers = { tasks, runs };
