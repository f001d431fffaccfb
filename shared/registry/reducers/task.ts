import { Type, type Static } from "typebox";

import { canonicalJson } from "#shared/lib/canonical-json.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { TASKS_MAX } from "#shared/model/tasks.ts";
import { PROFILE_SPEC_CHARS_MAX } from "#shared/registry/limits.ts";
import { activeRuns, allTasks, hasStarted, runsOf, taskNamed } from "#shared/registry/queries/tasks.ts";
import { Count, Timestamp, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { isActiveRun } from "#shared/lib/run-status.ts";
import { TASK_DEFINITION, type Task } from "#shared/registry/records/task.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { rule, type EntryContext } from "./define-command.ts";
import { checkFreeFormSize } from "./profile-and-policy.ts";
import { done, recordDeleted, recordSet, refuse, type Touched } from "./result-types.ts";
import { addRun, endRun, putRun, refuseOverlap, RunReason } from "./run.ts";

// Reducers never evaluate a schedule, because agents may have different time zone data. The leader does.

const PERIODS_MAX = 8;

const Missed = Type.Object({ due_at: Timestamp, count: Count, reason: RunReason });

/** Creates or changes the task with this name. A run that has its instance keeps the former definition. */
const define = rule({ id: Uuid, ...TASK_DEFINITION }, (state, command, { at }) => {
  const { id, name, template, schedule, timeZone, timeoutS } = command;
  const existing = taskNamed(state, name);
  if (existing === undefined && state.tasks.has(id)) return refuse("precondition_failed", { what: name });
  if (existing === undefined && state.tasks.size >= TASKS_MAX)
    return refuse("limit_reached", { what: "tasks", limit: TASKS_MAX });
  const tooLarge = checkFreeFormSize({ "the definition of a task": template }, PROFILE_SPEC_CHARS_MAX);
  if (tooLarge !== null) return tooLarge;
  const isSameSchedule = existing?.schedule === schedule && existing.timeZone === timeZone;
  const task: Task = {
    ...(existing ?? { id, started: [], createdAt: at }),
    name,
    template,
    schedule,
    timeZone,
    timeoutS,
    cursor: isSameSchedule ? existing.cursor : null,
  };
  return done(canonicalJson(task) === canonicalJson(existing ?? null) ? [] : [putTask(state, task)]);
});

/** Deletes a task with its runs, and stops the one that is active. */
const remove = rule({ id: Uuid }, (state, { id }, entry) => {
  if (!state.tasks.delete(id)) return refuse("not_found", { what: `the task ${id}` });
  const touched = runsOf(state, id).flatMap((run) => {
    const ended = isActiveRun(run) ? endRun(state, run, { status: "stopped", reason: "" }, entry) : [];
    state.runs.delete(run.id);
    return [...ended.filter(({ topic }) => topic !== "runs"), recordDeleted("runs", String(run.id))];
  });
  return done([recordDeleted("tasks", id), ...touched]);
});

/** The leader moves a task's cursor, and says what became of the occurrences that it passes. */
const advance = rule(
  {
    id: Uuid,
    /** What the leader has seen, so that a deposed leader's late command is refused. */
    seen: Type.Object({
      cursor: Nullable(Timestamp),
      schedule: TASK_DEFINITION.schedule,
      timeZone: TASK_DEFINITION.timeZone,
    }),
    cursor: Timestamp,
    missed: Type.Optional(Missed),
    /** Set if the occurrence at the new cursor starts. */
    run: Type.Optional(Type.Literal(true)),
  },
  (state, { id, seen, cursor, missed, run }, { at }) => {
    const existing = state.tasks.get(id);
    const isSeen =
      existing?.cursor === seen.cursor &&
      existing.schedule === seen.schedule &&
      existing.timeZone === seen.timeZone;
    if (!isSeen || (run !== undefined && hasStarted(existing, cursor)))
      return refuse("precondition_failed", { what: `the task ${id}` });
    const overlap = run === undefined ? null : refuseOverlap(state, existing);
    if (overlap !== null) return overlap;
    const { isRecovered: _handled, ...task } = existing;
    const owner = { kind: "task", id, name: task.name } as const;
    const started = run === undefined ? task.started : withStart(task, cursor, missed === undefined);
    return done([
      putTask(state, { ...task, cursor, started }),
      ...(missed === undefined ? [] : addMissed(state, owner, missed, at)),
      ...(run === undefined ? [] : addRun(state, { owner, by: null, dueAt: cursor })),
    ]);
  },
);

export const taskRules = { "task.define": define, "task.remove": remove, "task.advance": advance };

/** Ends the runs of a copied registry, which may have gone on since, and keeps its schedules from repeating any. */
export function recoverTasks(state: RegistryState, entry: EntryContext): Touched[] {
  const ending = {
    status: "failed",
    reason: "the cluster was recovered before its end was recorded",
  } as const;
  return [
    ...activeRuns(state).flatMap((run) => endRun(state, run, ending, entry)),
    ...allTasks(state).map((task) => putTask(state, { ...task, isRecovered: true })),
  ];
}

function putTask({ tasks }: RegistryState, task: Task): Touched {
  tasks.set(task.id, task);
  return recordSet("tasks", task.id);
}

/** Occurrences that are missed in a row share one record, so that they do not displace the runs with output. */
function addMissed(
  state: RegistryState,
  owner: Parameters<typeof addRun>[1]["owner"],
  { due_at: dueAt, count, reason }: Static<typeof Missed>,
  endedAt: EpochMs,
): Touched[] {
  const [last] = runsOf(state, owner.id);
  if (last?.status === "missed")
    return [putRun(state, { ...last, missedCount: (last.missedCount ?? 1) + count, reason, endedAt })];
  return addRun(state, { owner, by: null, dueAt, status: "missed", missedCount: count, reason, endedAt });
}

/**
 * Adds an occurrence to the periods of started ones. A gap stays open, so that the schedule goes on if a clock that
 * jumped ahead is set right. If there are too many gaps, the shortest is closed.
 */
function withStart({ started, cursor }: Task, dueAt: EpochMs, isNext: boolean): Task["started"] {
  const previous = isNext ? started.find(({ last }) => last === cursor && last < dueAt) : undefined;
  const added = { first: previous?.first ?? dueAt, last: dueAt };
  const periods = [...started.filter((one) => one !== previous), added].toSorted((a, b) => a.first - b.first);
  if (periods.length <= PERIODS_MAX) return periods;
  const gaps = periods.slice(1).map(({ first }, at) => first - (periods[at]?.last ?? 0));
  const at = gaps.indexOf(Math.min(...gaps));
  const [before = added, after = added] = periods.slice(at);
  return periods.toSpliced(at, 2, {
    first: before.first,
    last: before.last > after.last ? before.last : after.last,
  });
}
