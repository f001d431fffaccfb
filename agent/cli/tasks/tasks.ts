import type { Command } from "commander";

import { callApi, CliError, sendRequest, type Target } from "#agent/cli/client/api-client.ts";
import { reviewLosses } from "#agent/cli/command/confirm-data-loss.ts";
import {
  clientCommand,
  defaultCommand,
  fetchAndPrint,
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { formatTime, keyValueTable, table } from "#agent/cli/output/format-table.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { isActiveRun } from "#shared/lib/run-status.ts";
import { describeRun } from "#shared/contract/run-words.ts";
import type { RunView, TaskView } from "#shared/contract/tasks.ts";
import { formatSeconds } from "#shared/lib/duration.ts";
import { LOG_LINES_MAX } from "#shared/lib/limits.ts";

import { followRun, RunOutput } from "./follow-run.ts";

interface LogOptions extends ConnectionOptions {
  readonly run?: number;
  readonly lines: number;
  readonly follow?: true;
}

export function taskCommands(program: Command): void {
  const tasks = program.command("tasks").description("inspect the commands that run on a schedule");

  defaultCommand(tasks, "list", "list the tasks, with their last and next runs").action(
    fetchAndPrint(
      (target) => callApi(target, "GET /tasks"),
      (found) =>
        found.tasks.length === 0 ? "no tasks; add one to a manifest's `tasks`" : tasksTable(found.tasks),
    ),
  );

  clientCommand(tasks, "show", "show a task and its last runs")
    .argument("<task>")
    .action(async (task: string, options: ConnectionOptions) => {
      const found = await callApi(await targetOf(options), "GET /tasks/:task", { task });
      print(options, found, () => taskTable(found));
    });

  clientCommand(tasks, "logs", "show the output of a task's run")
    .argument("<task>")
    .option("--run <number>", "the run (default: the latest)", wholeNumber(1, Number.MAX_SAFE_INTEGER))
    .option("-n, --lines <n>", "number of most recent lines to show", wholeNumber(1, LOG_LINES_MAX), 50)
    .option("-f, --follow", "keep printing new lines until the run ends")
    .action(async (task: string, options: LogOptions) => showTaskLog(await targetOf(options), task, options));

  clientCommand(tasks, "stop", "stop a task's active run")
    .argument("<task>")
    .action(async (task: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const active = (await callApi(target, "GET /tasks/:task", { task })).runs.find(isActiveRun);
      if (active === undefined) throw new CliError(`${task} is not running`);
      const run = await callApi(target, "POST /runs/:run/stop", { run: active.id });
      print(options, run, () => `run ${run.number} of ${task} ${describeRun(run)}`);
    });

  clientCommand(tasks, "delete", "delete a task with the record of its runs, and stop the active one")
    .argument("<task>")
    .action(async (task: string, options: ConnectionOptions) => {
      const [target, request] = [await targetOf(options), nativeRequest("DELETE /tasks/:task", { task })];
      await reviewLosses(target, options, request);
      await sendRequest(target, request);
      print(options, { deleted: task }, () => `deleted task ${task}`);
    });
}

async function showTaskLog(target: Target, task: string, options: LogOptions): Promise<void> {
  const { run: number, lines, follow } = options;
  const { runs } = await callApi(target, "GET /tasks/:task", { task });
  const isSelected = (one: RunView): boolean =>
    number === undefined ? one.host !== null || (follow === true && isActiveRun(one)) : one.number === number;
  const run = runs.find(isSelected);
  if (run === undefined)
    throw new CliError(
      number === undefined
        ? `${task} has not run yet`
        : `${task} has no run ${number}; see \`muster tasks show ${task}\``,
    );
  if (run.host === null && !isActiveRun(run))
    throw new CliError(`run ${run.number} has no output: it ${describeRun(run)}`);
  if (options.json)
    print(options, await callApi(target, "GET /runs/:run/log", { run: run.id, query: { lines } }), () => "");
  else if (follow) await followRun(target, run, new RunOutput(lines));
  else await new RunOutput(lines).printNew(target, run);
}

const scheduleOf = ({ schedule, time_zone: zone }: TaskView): string =>
  schedule === null ? "on request" : `${schedule} (${zone})`;

function tasksTable(tasks: readonly TaskView[]): string {
  return table(
    ["TASK", "SCHEDULE", "NEXT", "LAST RUN", "RESULT"],
    tasks.map((task) => {
      const last = task.runs.find(isActiveRun) ?? task.runs[0];
      const shown = last === undefined ? ["-", "-"] : [formatTime(last.due_ms), describeRun(last)];
      return [task.name, scheduleOf(task), formatTime(task.next_ms), ...shown];
    }),
  );
}

function taskTable(task: TaskView): string {
  const head = keyValueTable([
    ["task", task.name],
    ["image", task.image],
    ["schedule", scheduleOf(task)],
    ["next run", formatTime(task.next_ms)],
    ["timeout", `${task.timeout_s} s`],
  ]);
  const rows = task.runs.map((run) => [
    String(run.number),
    formatTime(run.due_ms),
    run.by ?? "schedule",
    run.host ?? "-",
    run.started_ms === null || run.ended_ms === null ? "-" : formatSeconds(run.ended_ms - run.started_ms),
    describeRun(run),
  ]);
  return rows.length === 0
    ? head
    : `${head}\n\n${table(["RUN", "DUE", "BY", "HOST", "TOOK", "RESULT"], rows)}`;
}
