import { Type } from "typebox";

import { ReleaseOwner } from "#shared/model/one-off-instances.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { COMMAND_RUNS_MAX, RUNS_KEPT } from "#shared/model/tasks.ts";
import { byNewestRun, runsOf } from "#shared/registry/queries/tasks.ts";
import { refuseMoreRuns } from "#shared/registry/deployers/size-limits.ts";
import { RUN_STOP_S_DEFAULT, stopTimeoutOf } from "#shared/registry/queries/stop-timeouts.ts";
import { Count, Peer, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { isActiveRun } from "#shared/lib/run-status.ts";
import type { Run } from "#shared/registry/records/task.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { rule, type EntryContext } from "./define-command.ts";
import { addInstance, instanceRules } from "./instance.ts";
import { done, recordDeleted, recordSet, refuse, type Refused, type Touched } from "./result-types.ts";

export const RUN_REASON_CHARS_MAX = 512;

export const RunReason = Type.String({ maxLength: RUN_REASON_CHARS_MAX });
/** A leader's command names the instance that it has seen, so that a deposed leader's late one is refused. */
const Seen = { id: Count, instance: Nullable(Uuid) };

type NewRun = Pick<Run, "owner" | "by" | "dueAt"> & Partial<Run>;
type Ending = Pick<Run, "status" | "reason"> & Partial<Pick<Run, "exitCode">>;

/** Adds a pending run, unless `run` says otherwise, and evicts the oldest ended ones that are too many. */
export function addRun(state: RegistryState, run: NewRun): Touched[] {
  const isOfTask = run.owner.kind === "task";
  const others = isOfTask
    ? runsOf(state, run.owner.id)
    : [...state.runs.values()].filter(({ owner }) => owner.kind !== "task").toSorted(byNewestRun);
  const evicted = others
    .slice((isOfTask ? RUNS_KEPT : COMMAND_RUNS_MAX) - 1)
    .filter((one) => !isActiveRun(one) && !awaitsItsJob(state, one));
  for (const one of evicted) state.runs.delete(one.id);
  const [id, number] = [
    state.nextRunId,
    (others.find(({ owner }) => owner.id === run.owner.id)?.number ?? 0) + 1,
  ];
  state.nextRunId += 1;
  const empty = { instance: null, startedAt: null, endedAt: null, exitCode: null, reason: "" };
  return [
    ...evicted.map((one) => recordDeleted("runs", String(one.id))),
    putRun(state, { id, number, status: "pending", ...empty, ...run }),
  ];
}

/** The job of a `before_release` reads the run's end and the instance's output, and then removes the instance. */
const awaitsItsJob = ({ instances }: RegistryState, { owner, instance }: Run): boolean =>
  owner.kind === "release" && instances.has(instance?.uuid ?? "");

export function putRun({ runs }: RegistryState, run: Run): Touched {
  runs.set(run.id, run);
  return recordSet("runs", String(run.id));
}

/** Ends an active run, and has its host stop and remove its instance. */
export function endRun(state: RegistryState, run: Run, ending: Ending, entry: EntryContext): Touched[] {
  return [...removeInstance(state, run, entry), putRun(state, { ...run, ...ending, endedAt: entry.at })];
}

function removeInstance(state: RegistryState, { owner, instance }: Run, entry: EntryContext): Touched[] {
  const existing = state.instances.get(instance?.uuid ?? "");
  if (existing === undefined || existing.deleting) return [];
  const { uuid } = existing;
  const graceS = owner.kind === "group" ? 1 : (stopTimeoutOf(state, existing) ?? RUN_STOP_S_DEFAULT);
  instanceRules["instance.stop"].reduce(state, { uuid, grace_s: graceS }, entry);
  const deleted = instanceRules["instance.delete"].reduce(state, { uuid }, entry);
  return deleted.ok ? [...deleted.touched] : [];
}

/** Returns why a task cannot start a run now, or null if it can. */
export function refuseOverlap(
  state: RegistryState,
  { id, name }: Pick<Run["owner"], "id" | "name">,
): Refused | null {
  const active = runsOf(state, id).find(isActiveRun);
  if (active === undefined) return null;
  const reason = `run ${active.number} has not ended; wait for it, or run \`muster tasks stop ${name}\``;
  return refuse("change_refused", { what: `run ${name}`, reason });
}

function refuseMoreCommands(
  state: RegistryState,
  { id, name }: Pick<Run["owner"], "id" | "name">,
): Refused | null {
  return runsOf(state, id).filter((one) => one.owner.kind === "group" && isActiveRun(one)).length <
    COMMAND_RUNS_MAX
    ? null
    : refuse("limit_reached", { what: `commands that run in ${name}`, limit: COMMAND_RUNS_MAX });
}

/** A user asks for a run of a task, or for an instance of a scaling group in which to run a command. */
const request = rule(
  { kind: Type.Enum(["task", "group"]), owner: Uuid },
  (state, { kind, owner: ownerId }, { at, by }) => {
    const found = (kind === "task" ? state.tasks : state.scalingGroups).get(ownerId);
    if (found === undefined)
      return refuse("not_found", { what: `the ${kind === "task" ? kind : "scaling group"} ${ownerId}` });
    const owner = { kind, id: ownerId, name: found.name };
    const refused = kind === "task" ? refuseOverlap(state, owner) : refuseMoreCommands(state, owner);
    const refusal = state.users.get(by)?.role === "deployer" ? refuseMoreRuns(state, owner) : null;
    if (refused === null && refusal !== null) return { ok: false, refusal };
    const id = state.nextRunId;
    return refused ?? done(addRun(state, { owner, by, dueAt: at }), { id });
  },
);

const stop = rule({ id: Count }, (state, { id }, entry) => {
  const run = state.runs.get(id);
  if (run === undefined) return refuse("not_found", { what: `the run ${id}` });
  const ending = { status: "stopped", reason: `stopped by ${entry.by}` } as const;
  return done(isActiveRun(run) ? endRun(state, run, ending, entry) : []);
});

function seenRun(state: RegistryState, seen: { id: number; instance: string | null }): Run | undefined {
  const run = state.runs.get(seen.id);
  return run && isActiveRun(run) && (run.instance?.uuid ?? null) === seen.instance ? run : undefined;
}

const stale = (id: number): Refused => refuse("precondition_failed", { what: `the run ${id}` });

/** The leader creates a pending run's instance. */
const place = rule(
  { id: Count, create: instanceRules["instance.create"].body },
  (state, { id, create }, entry) => {
    const run = seenRun(state, { id, instance: null });
    if (run === undefined || create.host === null) return stale(id);
    const created = addInstance(state, create, entry, { kind: "run", of: run.owner });
    if (!created.ok) return created;
    const instance = { uuid: create.uuid, host: create.host, image: create.system };
    return done([...created.touched, putRun(state, { ...run, status: "starting", instance, reason: "" })]);
  },
);

/** A job adds the run of a `before_release`, with the instance that its plan has placed. */
const release = rule(
  { ...instanceRules["instance.create"].body.properties, host: Peer, owner: ReleaseOwner, timeout_s: Count },
  (state, { owner, timeout_s: timeoutS, ...create }, entry) => {
    const created = addInstance(state, create, entry, { kind: "run", of: owner });
    if (!created.ok) return created;
    const instance = { uuid: create.uuid, host: create.host, image: create.system };
    const run = { owner, by: entry.by, dueAt: entry.at, status: "starting", instance, timeoutS } as const;
    return done([...created.touched, ...addRun(state, run)]);
  },
);

/** The leader says why a run waits. It gives up the run's instance, provided that its host has not begun to start it. */
const wait = rule({ ...Seen, reason: RunReason }, (state, command, entry) => {
  const run = seenRun(state, command);
  const isUnstarted = state.instances.get(command.instance ?? "")?.oneOffStarted === undefined;
  if (run === undefined || run.status === "running" || !isUnstarted) return stale(command.id);
  const pending = { status: "pending", instance: null, reason: command.reason } as const;
  return done([...removeInstance(state, run, entry), putRun(state, { ...run, ...pending })]);
});

/** The leader has seen a task's process, or a user attaches a command. */
const start = rule(Seen, (state, command, { at }) => {
  const run = seenRun(state, command);
  if (run?.status !== "starting") return stale(command.id);
  return done([
    putRun(state, { ...run, status: "running", startedAt: at, startedElapsedMs: state.elapsedMs }),
  ]);
});

const end = rule(
  { ...Seen, exit_code: Nullable(Type.Integer()), reason: RunReason },
  (state, { exit_code: exitCode, reason, ...seen }, entry) => {
    const run = seenRun(state, seen);
    if (run === undefined) return stale(seen.id);
    // A short run may end before the leader has seen its process.
    const startedAt = run.startedAt ?? (exitCode === null ? null : entry.at);
    // A command's exit code goes to its user, and the end of its session ends the instance.
    const isSessionOver = run.owner.kind === "group" && run.status === "running";
    const status = isSessionOver ? "stopped" : exitCode === 0 ? "succeeded" : "failed";
    if (awaitsItsJob(state, run))
      return done([putRun(state, { ...run, startedAt, status, exitCode, reason, endedAt: entry.at })]);
    return done(endRun(state, { ...run, startedAt }, { status, exitCode, reason }, entry));
  },
);

export const runRules = {
  "run.request": request,
  "run.stop": stop,
  "run.place": place,
  "run.release": release,
  "run.wait": wait,
  "run.start": start,
  "run.end": end,
};
