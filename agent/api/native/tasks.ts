import type { FastifyContextConfig, FastifyRequest } from "fastify";

import { writeContext } from "#agent/api/http/caller-context.ts";
import { NO_CONTENT } from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import type { RunView, TaskView } from "#shared/contract/tasks.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { allTasks, runsOf, taskNamed } from "#shared/registry/queries/tasks.ts";
import { isActiveRun } from "#shared/lib/run-status.ts";
import type { Run, Task } from "#shared/registry/records/task.ts";
import { nextOccurrence } from "#shared/tasks/due-occurrences.ts";
import { reportOfRun, whyNoCommand } from "#shared/tasks/run-steps.ts";

import { requireCommandFits } from "./consoles.ts";
import { readHostLog } from "./logs.ts";
import { defineRoutes, OPERATE, orDeployer, READ_CLUSTER, READ_LOGS, WRITE } from "./route-access.ts";
import { GROUP_PATH, requireGroup } from "./scaling-groups.ts";
import { reachOf } from "#agent/api/http/caller-reach.ts";
import { ownsRun } from "#shared/registry/deployers/own-objects.ts";

const READ_TASKS: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["tasks", "runs"], hasLiveData: true },
};
const READ_RUN: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { record: { topic: "runs", param: "run" } },
};
const TASK_PATH = { pathParams: { task: "Name of a task." } };
const RUN_PATH = { pathParams: { run: "ID of a run." } };
/** Enough to show both an active run and how the one before it ended. */
const LISTED_RUNS = 2;

/** Routes for tasks and their runs. A manifest creates and changes tasks. */
export const taskRoutes = defineRoutes("Tasks", (route, deps, app) => {
  const { queries, commands, clock, consoles, registry, diagnostics } = deps;
  const requestRun = async (request: FastifyRequest, kind: "task" | "group", owner: string) => {
    const command = { type: "run.request", kind, owner } as const;
    const { result } = await commands.submit(command, writeContext(request));
    return toRunView(queries, requireRun(queries, request, result.value.id));
  };

  route("GET /tasks", orDeployer(READ_TASKS))
    .describe("listTasks", "List tasks")
    .handle(async (request) => {
      const { hasTask } = reachOf(request, queries.registry);
      const tasks = allTasks(queries.registry).filter(({ name }) => hasTask(name));
      return { tasks: tasks.map((task) => toTaskView(queries, task, clock.now(), LISTED_RUNS)) };
    });

  route("GET /tasks/:task", orDeployer(READ_TASKS))
    .describe("getTask", "Get a task with its last runs", TASK_PATH)
    .handle(async (request) => toTaskView(queries, requireTask(queries, request), clock.now()));

  route("DELETE /tasks/:task", WRITE)
    .describe("deleteTask", "Delete a task, and stop its active run", { ...TASK_PATH, ...NO_CONTENT })
    .handle(async (request, reply) => {
      const { id } = requireTask(queries, request);
      await commands.submit({ type: "task.remove", id }, writeContext(request));
      return reply.code(204).send();
    });

  route("POST /tasks/:task/runs", orDeployer(OPERATE))
    .describe("runTask", "Start a run of a task now", TASK_PATH)
    .about("Refused while another run of the task is active. The run goes on after the response.")
    .handle(async (request, reply) => {
      const run = await requestRun(request, "task", requireTask(queries, request).id);
      reply.code(201);
      return run;
    });

  route("POST /elastic-clusters/:id/runs", orDeployer(WRITE))
    .describe("prepareCommand", "Start an instance of a scaling group's release for one command", GROUP_PATH)
    .about(
      "The instance has no disks, and only named volumes. It ends unless a command is attached within a minute of its start.",
    )
    .handle(async (request, reply) => {
      const group = requireGroup(queries, request);
      const reason = whyNoCommand(queries, group);
      if (reason !== null)
        throw new AppError("change_refused", { what: `run a command in ${group.name}`, reason });
      const run = await requestRun(request, "group", group.id);
      reply.code(201);
      return run;
    });

  route("GET /runs/:run", orDeployer(READ_RUN))
    .describe("getRun", "Get a run of a task, a command or a before_release", RUN_PATH)
    .handle(async (request) => toRunView(queries, requireRun(queries, request, request.params.run)));

  route("GET /runs/:run/log", orDeployer(READ_LOGS))
    .describe("readRunLog", "Get the output of a run", RUN_PATH)
    .about(
      "Returns the last `lines` lines. Pass the `cursor` of an earlier response to get only newer lines.",
    )
    .handle(async (request) => {
      const { params, query } = request;
      const { instance } = requireRun(queries, request, params.run);
      const member = queries.registry.members.get(instance?.host ?? "");
      if (instance === null || member === undefined)
        throw new AppError("not_found", { what: "the output of the run" });
      return readHostLog(member, query, (range) =>
        diagnostics.logs(member.peer, { kind: "instance", uuid: instance.uuid, ...range }),
      );
    });

  route("POST /runs/:run/stop", orDeployer(OPERATE))
    .describe("stopRun", "Stop a run", RUN_PATH)
    .handle(async (request) => {
      const { id } = requireRun(queries, request, request.params.run);
      await commands.submit({ type: "run.stop", id }, writeContext(request));
      return toRunView(queries, requireRun(queries, request, id));
    });

  if (consoles === undefined) return;
  route("POST /runs/:run/attach", orDeployer({ ...WRITE, routine: "probe" }))
    .describe("attachCommand", "Run a command in the instance that was started for it", RUN_PATH)
    .about(
      "Returns a console session with the frames of `execInContainer`. The instance ends with the session. `session` is null while the instance does not run yet, or if the run has ended.",
    )
    .handle(async (request) => {
      const run = requireRun(queries, request, request.params.run);
      const { id, owner, instance, status } = run;
      const what = `run a command in ${owner.name}`;
      if (owner.kind !== "group" || status === "running" || run.by !== writeContext(request).by.name)
        throw new AppError("change_refused", {
          what,
          reason: "this run does not wait for a command of yours",
        });
      requireCommandFits(what, request.body);
      if (instance === null || !isActiveRun(run) || reportOfRun(queries, run)?.state !== "up")
        return { session: null, run: toRunView(queries, run) };
      await registry.submit({ type: "run.start", id, instance: instance.uuid }, { by: "agent" });
      const session = await consoles
        .open(instance.host, instance.uuid, "exec", request.body)
        .catch(async (error: unknown) => {
          await registry.submit({ type: "run.stop", id }, { by: "agent" });
          throw error;
        });
      app.accessAudit.record(request, "instance.exec", `scaling-groups/${owner.name}`);
      return { session: `${instance.host}.${session}`, run: toRunView(queries, run) };
    });
});

function requireTask(
  { registry }: Queries,
  request: FastifyRequest & { readonly params: { readonly task: string } },
): Task {
  const { task: name } = request.params;
  const reach = reachOf(request, registry);
  if (!reach.hasTask(name)) reach.refuseDeployer(`task ${name}`);
  const task = taskNamed(registry, name);
  if (task === undefined) throw new AppError("not_found", { what: `the task ${name}` });
  return task;
}

function requireRun({ registry }: Queries, request: FastifyRequest, id: number): Run {
  const { deployer, refuseDeployer } = reachOf(request, registry);
  const run = registry.runs.get(id);
  if (deployer !== null && (run === undefined || !ownsRun(registry, deployer, run)))
    refuseDeployer(`run ${id}`);
  if (run === undefined) throw new AppError("not_found", { what: `the run ${id}` });
  return run;
}

function toTaskView(queries: Queries, task: Task, nowMs: number, runsMax = Infinity): TaskView {
  const { id, name, template, schedule, timeZone, timeoutS } = task;
  const nextMs = nextOccurrence(queries.registry, task, nowMs);
  const runs = runsOf(queries.registry, id).filter((run, at) => at < runsMax || isActiveRun(run));
  return {
    id,
    name,
    image: template.image,
    schedule,
    time_zone: timeZone,
    timeout_s: timeoutS,
    next_ms: nextMs === Infinity ? null : nextMs,
    runs: runs.map((run) => toRunView(queries, run)),
  };
}

function toRunView({ registry }: Queries, run: Run): RunView {
  const { id, owner, number, status, reason, by, instance } = run;
  return {
    id,
    task: owner.kind === "task" ? owner.name : null,
    scaling_group: owner.kind === "group" ? owner.name : null,
    number,
    status,
    reason,
    by,
    due_ms: run.dueAt,
    missed_count: run.missedCount ?? 0,
    started_ms: run.startedAt,
    ended_ms: run.endedAt,
    exit_code: run.exitCode,
    host: instance && nameOf(registry, instance.host),
    image: instance?.image ?? null,
  };
}
