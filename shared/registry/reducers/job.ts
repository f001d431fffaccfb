import { Type, type Static, type TObject } from "typebox";

import type { Refusal } from "#shared/errors/kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import {
  JOB_PLAN_CHARS_MAX,
  JOB_RESPONSE_CHARS_MAX,
  JOB_CHARS_MAX,
  JOB_COMMANDS_MAX,
  JOB_DEPENDS_MAX,
  JOB_LOCKS_MAX,
  JOB_LOG_CHARS_MAX,
  JOB_OPS_MAX,
  JOB_PARAMS_CHARS_MAX,
  JOB_PLANS_MAX,
  JOB_REPORT_LINES_MAX,
  JOB_STEPS_MAX,
  JOBS_LIVE_MAX,
  JOBS_RUNNING_MAX,
  MEMBERS_MAX,
  PROFILE_SPEC_CHARS_MAX,
} from "#shared/registry/limits.ts";
import { Expectation } from "#shared/registry/command-envelope.ts";
import {
  awaitedStep,
  finishesOnSubmit,
  isJobRunning,
  currentOpIndex,
  liveChildrenOf,
  liveJobCount,
} from "#shared/registry/queries/jobs.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { Count, Peer, UserName } from "#shared/registry/records/shared-field-schemas.ts";
import {
  ResultStep,
  CommandsStep,
  Dependency,
  FailStep,
  hasEnded,
  HostsStep,
  type Job,
  JobOp,
  type JobStatus,
  type JobStep,
  Lock,
  PauseStep,
  PlanStep,
  Reason,
  Stage,
  TaskOutcome,
  UntilStep,
} from "#shared/registry/records/job.ts";
import { evictFinishedJobs, putJob, advanceJobs } from "./job-queue.ts";
import {
  abort,
  endJob,
  jobAbandonedError,
  appendJobLog,
  advanceJob,
  type JobContext,
} from "./job-step-execution.ts";
import { recordTaskOutcome, endPhase, recordTakeover, recordNodeWaits } from "./job-timeline.ts";
import {
  done,
  recordSet,
  refuse,
  type EmptyResult,
  type Outcome,
  type Refused,
  type Touched,
} from "./result-types.ts";
import { rule, type EntryContext } from "./define-command.ts";
import { versionKey, type ResultValue, type RegistryState } from "#shared/registry/state.ts";
import { versionOf } from "#shared/registry/record-versions.ts";

const NewStep = Type.Union([CommandsStep, UntilStep, HostsStep, PauseStep, PlanStep, ResultStep, FailStep]);
const NewSteps = Type.Array(NewStep, { maxItems: JOB_STEPS_MAX });

const NewOp = Type.Object({
  name: JobOp.properties.name,
  params: JobOp.properties.params,
  steps: NewSteps,
  /** Initial log lines of the operation. */
  log: Type.Optional(
    Type.Array(Type.String({ maxLength: JOB_LOG_CHARS_MAX }), { maxItems: JOB_REPORT_LINES_MAX }),
  ),
});
type NewOp = Static<typeof NewOp>;

const NewJob = {
  by: UserName,
  uid: Type.Union([Count, Type.Null()]),
  ops: Type.Array(NewOp, { minItems: 1, maxItems: JOB_OPS_MAX }),
  priority: Type.Optional(Type.Integer({ minimum: -20, maximum: 19 })),
  depends: Type.Optional(Type.Array(Dependency, { maxItems: JOB_DEPENDS_MAX })),
  locks: Type.Optional(Type.Array(Lock, { maxItems: JOB_LOCKS_MAX })),
  reason: Type.Optional(Type.Array(Reason, { maxItems: 16 })),
  dry_run: Type.Optional(Type.Boolean()),
  stages: Type.Optional(Type.Array(Stage)),
};

/** A job that a plan starts on behalf of its own job's user. */
const ChildJob = Type.Object({ parent: Count, ops: NewJob.ops, locks: NewJob.locks });

const NOTHING: EmptyResult = {};

/** Builds the job command rules. `ruleOf` resolves the commands that jobs contain. */
export function jobRules(ruleOf: JobContext["ruleOf"]) {
  /** Runs a callback with this log entry's job context, then advances all jobs that can proceed. */
  const withJobContext = <A extends ResultValue>(
    state: RegistryState,
    entry: EntryContext,
    task: (context: JobContext) => A,
  ): Outcome<A> => {
    const context: JobContext = { state, entry, ruleOf, touched: [], budget: JOB_COMMANDS_MAX };
    const value = task(context);
    advanceJobs(context);
    return done(dedupeTouched(context.touched), value);
  };

  /** Stores a changed job, then advances all jobs that can proceed. */
  const updateJob = (state: RegistryState, entry: EntryContext, job: Job): Outcome<EmptyResult> =>
    withJobContext(state, entry, (context) => {
      putJob(context, job);
      return NOTHING;
    });

  /** Creates a job and returns its ID. Steps that need no waiting run in the same log entry. */
  const submit = rule(NewJob, (state, command, entry): Outcome<{ readonly id: number }> => {
    const { ops } = command;
    const refused = checkJobLimits(ops);
    if (refused !== null) return refused;
    const job = newJob(state, command, entry);
    const { id } = job;
    const tooLarge = checkJobSize(job);
    if (tooLarge !== null && !finishesOnSubmit(state, job)) return tooLarge;
    if (liveJobCount(state) >= JOBS_LIVE_MAX) return refuse("overloaded", { what: "the job queue" });
    const context: JobContext = { state, entry, ruleOf, touched: [], budget: JOB_COMMANDS_MAX };
    evictFinishedJobs(context);
    state.nextJobId += 1;
    state.jobs.set(job.id, job);
    if (command.stages !== undefined) {
      state.jobStages.set(String(id), { job: String(id), stages: command.stages });
      context.touched.push(recordSet("jobStages", String(id)));
    }
    advanceJobs(context);
    if (state.jobs.get(id) === job) putJob(context, job);
    return done(dedupeTouched(context.touched), { id });
  });

  /** Cancels a job and its children: immediately if unstarted, else once its hosts have stopped. Returns its status. */
  const cancel = rule({ id: Count }, (state, { id }, entry): Outcome<{ readonly status: JobStatus }> => {
    const job = state.jobs.get(id);
    if (job === undefined) return refuse("not_found", { what: `job ${id}` });
    if (hasEnded(job) || job.status === "canceling") return done([], { status: job.status });
    return withJobContext(state, entry, (context) => {
      for (const child of liveChildrenOf(state, id)) cancelJob(context, child);
      return { status: cancelJob(context, job) };
    });
  });

  /** A host's report of a task's log lines or outcome. Late and duplicate reports are ignored. */
  const report = rule(
    {
      id: Count,
      turn: Count,
      task: Count,
      log: NewOp.properties.log,
      outcome: Type.Optional(TaskOutcome),
      /** How long the host ran the task, in milliseconds. */
      ran: Type.Optional(Count),
    },
    (state, { id, turn, task, log = [], outcome, ran }, entry) => {
      if (outcome !== undefined && JSON.stringify(outcome).length > JOB_RESPONSE_CHARS_MAX)
        return refuse("too_large", { what: "the task result", limit_bytes: JOB_RESPONSE_CHARS_MAX });
      const job = state.jobs.get(id);
      const step = job?.turn === turn ? awaitedStep(job) : null;
      if (job === undefined || step?.do !== "hosts" || step.tasks[task]?.outcome !== null) return done([]);
      const opIndex = currentOpIndex(job);
      const withLog = appendJobLog(job, opIndex, log, entry.at);
      const updated =
        outcome === undefined ? withLog : recordTaskOutcome(state, withLog, step, { task, outcome, ran });
      const tasks = step.tasks.map((one, i) =>
        i === task && outcome !== undefined ? { ...one, outcome } : one,
      );
      return updateJob(state, entry, withStep(updated, opIndex, { ...step, tasks }));
    },
  );

  /** A host's line for the logs of jobs in which it has no task. Jobs that have ended are skipped. */
  const logLine = rule(
    {
      jobs: Type.Array(Count, { maxItems: JOBS_RUNNING_MAX }),
      text: Type.String({ maxLength: JOB_LOG_CHARS_MAX }),
    },
    (state, { jobs, text }, entry) =>
      withJobContext(state, entry, (context) => {
        for (const id of jobs) {
          const job = state.jobs.get(id);
          if (job !== undefined && isJobRunning(job))
            putJob(context, appendJobLog(job, currentOpIndex(job), [text], entry.at));
        }
        return NOTHING;
      }),
  );

  /** Submitted by the leader when a job's current step times out. */
  const expire = rule({ id: Count, turn: Count }, (state, { id, turn }, entry) => {
    const job = state.jobs.get(id);
    const step = job?.turn === turn ? awaitedStep(job) : null;
    if (job === undefined || step === null) return done([]);
    return withJobContext(state, entry, (context) => {
      putJob(context, handleTimeout(context, job, step));
      return NOTHING;
    });
  });

  /** Submitted by the leader to restart failed hosts' best-effort (`lenient`) job tasks on another host. */
  const move = rule(
    { id: Count, turn: Count, from: Type.Array(Peer, { maxItems: MEMBERS_MAX }), to: Peer },
    (state, { id, turn, from, to }, entry) => {
      const job = state.jobs.get(id);
      const step = job?.turn === turn && job.status === "running" ? awaitedStep(job) : null;
      if (job === undefined || step?.do !== "hosts" || step.lenient !== true) return done([]);
      const isMoved = ({ peer, outcome }: HostsStep["tasks"][number]): boolean =>
        outcome === null && from.includes(peer);
      const tasks = step.tasks.map((task) => (isMoved(task) ? { ...task, peer: to } : task));
      const gone = step.tasks.find(isMoved)?.peer ?? to;
      const opIndex = currentOpIndex(job);
      const moved = withStep(job, opIndex, { ...step, tasks });
      return updateJob(state, entry, { ...recordTakeover(state, moved, gone, entry.at), turn: turn + 1 });
    },
  );

  /** Submitted by the leader to replace a `plan` step with the planned steps. */
  const plan = rule({ id: Count, turn: Count, steps: NewSteps }, (state, { id, turn, steps }, entry) => {
    const job = state.jobs.get(id);
    const step = job?.turn === turn ? awaitedStep(job) : null;
    if (job === undefined || step?.do !== "plan") return done([]);
    const refused = checkPlannedSteps(steps);
    if (refused !== null) return refused;
    return updateJob(state, entry, withoutStep(endPhase(job, entry.at), steps.map(stepOf)));
  });

  /** Applies job plans in order, each assuming the earlier ones, or none if a record in `expect` changed. */
  const plans = rule(
    {
      plans: Type.Array(Type.Object({ id: Count, turn: Count, steps: NewSteps, log: NewOp.properties.log }), {
        maxItems: JOB_PLANS_MAX,
      }),
      expect: Type.Array(Expectation, { maxItems: JOB_PLANS_MAX + 1 }),
      /** Started when their parent's plan is applied. */
      children: Type.Optional(Type.Array(ChildJob, { maxItems: JOBS_RUNNING_MAX })),
    },
    (state, { plans: all, expect, children = [] }, entry) => {
      const changed = expect.find(({ topic, id, version }) => versionOf(state, topic, id) !== version);
      if (changed !== undefined)
        return refuse("precondition_failed", { what: `${changed.topic} ${changed.id}`.trimEnd() });
      return withJobContext(state, entry, (context) => {
        for (const { id, turn, steps, log = [] } of all) {
          const job = state.jobs.get(id);
          const step = job?.turn === turn ? awaitedStep(job) : undefined;
          if (job === undefined || step?.do !== "plan") continue;
          const opIndex = currentOpIndex(job);
          const updated = appendJobLog(recordNodeWaits(state, job, step, entry.at), opIndex, log, entry.at);
          const error = checkPlannedSteps(steps);
          putJob(
            context,
            error === null
              ? withoutStep(endPhase(updated, entry.at), steps.map(stepOf))
              : abort(context, updated, opIndex, error.refusal),
          );
          for (const child of children)
            if (child.parent === id && error === null) addChild(context, job, child);
          advanceJobs(context);
        }
        return NOTHING;
      });
    },
  );

  /** Advances jobs whose wait is over or that did not finish within one log entry's budget. */
  const advance = rule({}, (state, _command, entry) => withJobContext(state, entry, () => NOTHING));

  return {
    "job.submit": submit,
    "job.cancel": cancel,
    "job.report": report,
    "job.log": logLine,
    "job.expire": expire,
    "job.move": move,
    "job.plan": plan,
    "job.plans": plans,
    "job.advance": advance,
  };
}

function cancelJob(context: JobContext, job: Job): JobStatus {
  const updated = isJobRunning(job)
    ? advanceJob(context, { ...job, status: "canceling" })
    : endJob(job, "canceled", context.entry.at);
  putJob(context, updated);
  return updated.status;
}

function addChild(context: JobContext, { by, uid }: Job, { parent, ...spec }: Static<typeof ChildJob>): void {
  const { state, entry } = context;
  evictFinishedJobs(context);
  putJob(context, { ...newJob(state, { ...spec, by, uid }, entry), parent });
  state.nextJobId += 1;
}

function newJob(
  { nextJobId: id }: RegistryState,
  command: Static<TObject<typeof NewJob>>,
  { at }: EntryContext,
): Job {
  const { by, uid, ops, priority = 0, depends = [], locks = [], reason = [], dry_run = false } = command;
  // Keep the keys sorted, as in a snapshot, for the fast path of `canonicalJson`.
  const job: Job = {
    by,
    depends,
    dryRun: dry_run,
    endedAt: null,
    id,
    locks,
    log: [],
    logged: 0,
    ops: ops.map(({ name, params, steps }) => ({
      error: null,
      name,
      params,
      result: null,
      status: "queued",
      steps: steps.map(stepOf),
    })),
    priority,
    reason,
    receivedAt: at,
    size: 0,
    startedAt: null,
    status: "queued",
    times: [],
    turn: 0,
    uid,
    waits: false,
  };
  return ops.reduce((result, { log = [] }, opIndex) => appendJobLog(result, opIndex, log, at), job);
}

function stepOf(step: NewOp["steps"][number]): JobStep {
  if (step.do !== "hosts") return step;
  return { ...step, tasks: step.tasks.map((task) => ({ ...task, outcome: null })) };
}

function checkJobLimits(ops: readonly NewOp[]): Refused | null {
  const steps = ops.flatMap((op) => op.steps);
  const commands = steps.reduce((sum, step) => sum + (step.do === "commands" ? step.commands.length : 0), 0);
  if (commands > JOB_COMMANDS_MAX)
    return refuse("limit_reached", { what: "commands in a job", limit: JOB_COMMANDS_MAX });
  const paramChars = ops.reduce((sum, { params }) => sum + JSON.stringify(params).length, 0);
  if (paramChars <= JOB_PARAMS_CHARS_MAX) return null;
  return refuse("too_large", { what: "the parameters of a job", limit_bytes: JOB_PARAMS_CHARS_MAX });
}

/** A job may hold a scaling group's profile besides its steps. */
function jobCharsMax(json: string): number {
  const hasProfile = json.includes('"type":"scalinggroup.define"');
  return JOB_CHARS_MAX + (hasProfile ? PROFILE_SPEC_CHARS_MAX : 0);
}

function checkJobSize(value: object): Refused | null {
  const json = JSON.stringify(value);
  const limit = json.length <= JOB_CHARS_MAX ? JOB_CHARS_MAX : jobCharsMax(json);
  return json.length <= limit ? null : refuse("too_large", { what: "the queued job", limit_bytes: limit });
}

function checkPlannedSteps(steps: Static<typeof NewSteps>): Refused | null {
  const refused = checkJobLimits([{ name: "", params: {}, steps }]);
  if (refused !== null) return refused;
  return JSON.stringify(steps).length <= JOB_PLAN_CHARS_MAX
    ? null
    : refuse("too_large", { what: "the queued job", limit_bytes: JOB_PLAN_CHARS_MAX });
}

function handleTimeout(context: JobContext, initial: Job, step: JobStep): Job {
  const { state, entry } = context;
  const job = recordNodeWaits(state, initial, step, entry.at);
  const opIndex = currentOpIndex(job);
  if (step.do === "pause" || (step.do === "until" && step.lenient === true))
    return withoutStep(endPhase(job, entry.at));
  if (step.do !== "hosts") {
    const error = jobAbandonedError(job, "a step timed out", "timed_out");
    return abort(context, job, opIndex, error);
  }
  const timeoutOutcome = (peer: MemberId): TaskOutcome => {
    const error: Refusal = { kind: "peer_timeout", facts: { peer: nameOf(state, peer) } };
    return { ok: false, error };
  };
  const tasks = step.tasks.map((task) =>
    task.outcome === null ? { ...task, outcome: timeoutOutcome(task.peer) } : task,
  );
  const task = step.tasks.findIndex(({ outcome }) => outcome === null);
  const outcome = timeoutOutcome(step.tasks[task]?.peer ?? "");
  const updated = recordTaskOutcome(state, job, step, { task, outcome });
  return withStep(updated, opIndex, { ...step, tasks });
}

/** Completes the job's current step and inserts the given steps in its place. */
function withoutStep(job: Job, others: readonly JobStep[] = []): Job {
  const opIndex = currentOpIndex(job);
  const ops = job.ops.map((op, i) =>
    i === opIndex ? { ...op, steps: [...others, ...op.steps.slice(1)] } : op,
  );
  return { ...job, ops, waits: false };
}

function withStep(job: Job, opIndex: number, step: JobStep): Job {
  const ops = job.ops.map((op, i) => (i === opIndex ? { ...op, steps: op.steps.with(0, step) } : op));
  return { ...job, ops };
}

/** Deduplicates a list of registry changes, retaining only the last change of each record. */
function dedupeTouched(touched: readonly Touched[]): Touched[] {
  return [...new Map(touched.map((one) => [versionKey(one.topic, one.id), one])).values()];
}
