import { nameOf } from "#shared/registry/queries/members.ts";
import { allTasks, lastOutcomeOf } from "#shared/registry/queries/tasks.ts";

import type { DetectedIssue, IssueContext } from "./rule-types.ts";

/** A task whose last run failed or was missed is listed until a later run succeeds. */
export function taskIssues({ registry }: IssueContext): DetectedIssue[] {
  return allTasks(registry).flatMap((task): DetectedIssue[] => {
    const run = lastOutcomeOf(registry, task);
    if (run === undefined || run.status === "succeeded") return [];
    const { name } = task;
    const { number, reason, instance, missedCount = 1 } = run;
    const common = {
      subject: name,
      hosts: instance === null ? [] : [nameOf(registry, instance.host)],
      since: run.endedAt,
      meaning: "Muster does not repeat a run. This is listed until a later run succeeds.",
    };
    if (run.status === "missed")
      return [
        {
          kind: "task_missed",
          ...common,
          summary: `Task ${name} missed ${missedCount === 1 ? "a run" : `${missedCount} runs`}: ${reason}`,
          remedy: "If its work cannot wait for the next run, start one now:",
          command: `muster run ${name}`,
        },
      ];
    return [
      {
        kind: "task_failed",
        ...common,
        summary: `Run ${number} of task ${name} failed: ${reason}`,
        remedy: `Fix the cause, and start it again with \`muster run ${name}\`. To see ${instance === null ? "its runs" : "its output"}:`,
        command:
          instance === null ? `muster tasks show ${name}` : `muster tasks logs ${name} --run ${number}`,
      },
    ];
  });
}
