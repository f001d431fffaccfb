import { Type, type Static, type TObject } from "typebox";

import type { Refusal } from "#shared/errors/kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { jobIndex, setJob } from "#shared/registry/job-index.ts";
import {
  JOB_ANSWER_CHARS_MAX,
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
  MEMBERS_MAX,
} from "#shared/registry/limits.ts";
import { Expectation } from "#shared/registry/envelope.ts";
import { awaitedStep, endsAtOnce, isAtWork } from "#shared/registry/queries/jobs.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { Count, Peer, UserName } from "#shared/registry/records/fields.ts";
import {
  AnswerStep,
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
  TaskOutcome,
  UntilStep,
} from "#shared/registry/records/job.ts";
import { forgetOld, put, settle } from "#shared/registry/reducers/job-queue.ts";
import { abort, ended, givenUp, logged, proceed, type Shift } from "#shared/registry/reducers/job-run.ts";
import { answered, spent, takenOver, withParts } from "#shared/registry/reducers/job-times.ts";
import {
  done,
  refuse,
  type NoAnswer,
  type Outcome,
  type Refused,
  type Touched,
} from "#shared/registry/reducers/outcome.ts";
import { newSince, ruleSince, type Moment } from "#shared/registry/reducers/rule.ts";
import { versionKey, type Answer, type RegistryState } from "#shared/registry/state.ts";
import { versionOf } from "#shared/registry/versions.ts";

const NewStep = Type.Union([CommandsStep, UntilStep, HostsStep, PauseStep, PlanStep, AnswerStep, FailStep]);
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
};

const NOTHING: NoAnswer = {};
/** The first rules level at which jobs record a timeline. */
const TIMED_SINCE = 3;

/** Builds the job command rules. `ruleOf` resolves the commands that jobs contain. */
export function jobRules(ruleOf: Shift["ruleOf"]) {
  /** Runs `task`, then advances all jobs that can proceed. */
  const onShift = <A extends Answer>(
    state: RegistryState,
    moment: Moment,
    task: (shift: Shift) => A,
  ): Outcome<A> => {
    const shift: Shift = { state, moment, ruleOf, touched: [], left: JOB_COMMANDS_MAX };
    const value = task(shift);
    settle(shift);
    return done(each(shift.touched), value);
  };

  /** Creates a job and returns its ID. Steps that need no waiting run in the same log entry. */
  const submit = ruleSince(2, NewJob, (state, command, moment): Outcome<{ readonly id: number }> => {
    const { ops } = command;
    const refused = tooMuch(ops);
    if (refused !== null) return refused;
    const job = newJob(state, command, moment);
    const { id } = job;
    const isLarge = JSON.stringify(job).length > JOB_CHARS_MAX;
    if (isLarge && !endsAtOnce(state, job))
      return refuse("too_large", { what: "a job that has to wait", limit_bytes: JOB_CHARS_MAX });
    if (jobIndex(state.jobs).live.size >= JOBS_LIVE_MAX)
      return refuse("overloaded", { what: "the queue of jobs" });
    const shift: Shift = { state, moment, ruleOf, touched: [], left: JOB_COMMANDS_MAX };
    forgetOld(shift);
    state.nextJobId += 1;
    setJob(state.jobs, job);
    settle(shift);
    if (state.jobs.get(id) === job) put(shift, job);
    return done(each(shift.touched), { id });
  });

  /** Cancels a job: immediately if unstarted, else once its hosts have stopped. Returns its status. */
  const cancel = ruleSince(
    2,
    { id: Count },
    (state, { id }, moment): Outcome<{ readonly status: JobStatus }> => {
      const job = state.jobs.get(id);
      if (job === undefined) return refuse("not_found", { what: `job ${id}` });
      if (hasEnded(job) || job.status === "canceling") return done([], { status: job.status });
      return onShift(state, moment, (shift) => {
        const now = isAtWork(job)
          ? proceed(shift, { ...job, status: "canceling" })
          : ended(job, "canceled", moment.at);
        put(shift, now);
        return { status: now.status };
      });
    },
  );

  /** A host's report of a task's log lines or outcome. Late and duplicate reports are ignored. */
  const report = ruleSince(
    2,
    {
      id: Count,
      turn: Count,
      task: Count,
      log: NewOp.properties.log,
      outcome: Type.Optional(TaskOutcome),
      /** How long the host ran the task, in milliseconds. */
      ran: newSince(TIMED_SINCE, Type.Optional(Count)),
    },
    (state, { id, turn, task, log = [], outcome, ran }, moment) => {
      if (outcome !== undefined && JSON.stringify(outcome).length > JOB_ANSWER_CHARS_MAX)
        return refuse("too_large", { what: "the answer", limit_bytes: JOB_ANSWER_CHARS_MAX });
      const job = state.jobs.get(id);
      const step = job?.turn === turn ? awaitedStep(job) : null;
      if (job === undefined || step?.do !== "hosts" || step.tasks[task]?.outcome !== null) return done([]);
      const place = job.ops.findIndex((op) => !hasEnded(op));
      const said = logged(job, place, log, moment.at);
      const told = outcome === undefined ? said : answered(state, said, step, { task, outcome, ran });
      return onShift(state, moment, (shift) => {
        const tasks = step.tasks.map((one, i) =>
          i === task && outcome !== undefined ? { ...one, outcome } : one,
        );
        put(shift, withStep(told, place, { ...step, tasks }));
        return NOTHING;
      });
    },
  );

  /** Submitted by the leader when a job's current step times out. */
  const expire = ruleSince(2, { id: Count, turn: Count }, (state, { id, turn }, moment) => {
    const job = state.jobs.get(id);
    const step = job?.turn === turn ? awaitedStep(job) : null;
    if (job === undefined || step === null) return done([]);
    return onShift(state, moment, (shift) => {
      put(shift, expired(shift, job, step));
      return NOTHING;
    });
  });

  /** Submitted by the leader to restart failed hosts' `lenient` tasks on another host. */
  const move = ruleSince(
    2,
    { id: Count, turn: Count, from: Type.Array(Peer, { maxItems: MEMBERS_MAX }), to: Peer },
    (state, { id, turn, from, to }, moment) => {
      const job = state.jobs.get(id);
      const step = job?.turn === turn && job.status === "running" ? awaitedStep(job) : null;
      if (job === undefined || step?.do !== "hosts" || step.lenient !== true) return done([]);
      const isMoved = ({ peer, outcome }: HostsStep["tasks"][number]): boolean =>
        outcome === null && from.includes(peer);
      const tasks = step.tasks.map((task) => (isMoved(task) ? { ...task, peer: to } : task));
      const gone = step.tasks.find(isMoved)?.peer ?? to;
      const place = job.ops.findIndex((op) => !hasEnded(op));
      return onShift(state, moment, (shift) => {
        const moved = withStep(job, place, { ...step, tasks });
        put(shift, { ...takenOver(state, moved, gone, moment.at), turn: turn + 1 });
        return NOTHING;
      });
    },
  );

  /** Submitted by the leader to replace a `plan` step with the planned steps. */
  const plan = ruleSince(
    2,
    { id: Count, turn: Count, steps: NewSteps },
    (state, { id, turn, steps }, moment) => {
      const job = state.jobs.get(id);
      const step = job?.turn === turn ? awaitedStep(job) : null;
      if (job === undefined || step?.do !== "plan") return done([]);
      const refused = unfit(steps);
      if (refused !== null) return refused;
      return onShift(state, moment, (shift) => {
        put(shift, withoutStep(spent(job, moment.at), steps.map(stepOf)));
        return NOTHING;
      });
    },
  );

  /**
   * Applies several plans, each of which assumes the earlier ones. Applies none if a record in `expect` has changed.
   */
  const plans = ruleSince(
    3,
    {
      plans: Type.Array(Type.Object({ id: Count, turn: Count, steps: NewSteps, log: NewOp.properties.log }), {
        maxItems: JOB_PLANS_MAX,
      }),
      expect: Type.Array(Expectation, { maxItems: JOB_PLANS_MAX + 1 }),
    },
    (state, { plans: all, expect }, moment) => {
      const changed = expect.find(({ topic, id, version }) => versionOf(state, topic, id) !== version);
      if (changed !== undefined)
        return refuse("precondition_failed", { what: `${changed.topic} ${changed.id}`.trimEnd() });
      return onShift(state, moment, (shift) => {
        for (const { id, turn, steps, log = [] } of all) {
          const job = state.jobs.get(id);
          if (job?.turn !== turn || awaitedStep(job)?.do !== "plan") continue;
          const place = job.ops.findIndex((op) => !hasEnded(op));
          const told = logged(job, place, log, moment.at);
          const fault = unfit(steps);
          put(
            shift,
            fault === null
              ? withoutStep(spent(told, moment.at), steps.map(stepOf))
              : abort(shift, told, place, fault.refusal),
          );
          settle(shift);
        }
        return NOTHING;
      });
    },
  );

  /** Advances jobs whose wait is over or that did not finish within one log entry's budget. */
  const advance = ruleSince(2, {}, (state, _command, moment) => onShift(state, moment, () => NOTHING));

  return {
    "job.submit": submit,
    "job.cancel": cancel,
    "job.report": report,
    "job.expire": expire,
    "job.move": move,
    "job.plan": plan,
    "job.plans": plans,
    "job.advance": advance,
  };
}

function newJob(
  { nextJobId: id, level }: RegistryState,
  command: Static<TObject<typeof NewJob>>,
  { at }: Moment,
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
    ...(level < TIMED_SINCE ? {} : { times: [] }),
    turn: 0,
    uid,
    waits: false,
  };
  return ops.reduce((with_, { log = [] }, place) => logged(with_, place, log, at), job);
}

function stepOf(step: NewOp["steps"][number]): JobStep {
  if (step.do !== "hosts") return step;
  return { ...step, tasks: step.tasks.map((task) => ({ ...task, outcome: null })) };
}

function tooMuch(ops: readonly NewOp[]): Refused | null {
  const steps = ops.flatMap((op) => op.steps);
  const commands = steps.reduce((sum, step) => sum + (step.do === "commands" ? step.commands.length : 0), 0);
  if (commands > JOB_COMMANDS_MAX)
    return refuse("limit_reached", { what: "commands in a job", limit: JOB_COMMANDS_MAX });
  const shown = ops.reduce((sum, { params }) => sum + JSON.stringify(params).length, 0);
  if (shown <= JOB_PARAMS_CHARS_MAX) return null;
  return refuse("too_large", { what: "the parameters of a job", limit_bytes: JOB_PARAMS_CHARS_MAX });
}

/** Returns an error if the planned steps exceed the limits for a waiting job, or null. */
function unfit(steps: Static<typeof NewSteps>): Refused | null {
  const refused = tooMuch([{ name: "", params: {}, steps }]);
  if (refused !== null || JSON.stringify(steps).length <= JOB_CHARS_MAX) return refused;
  return refuse("too_large", { what: "a job that has to wait", limit_bytes: JOB_CHARS_MAX });
}

function expired(shift: Shift, begun: Job, step: JobStep): Job {
  const { state, moment } = shift;
  const job = withParts(state, begun, step, moment.at);
  const place = job.ops.findIndex((op) => !hasEnded(op));
  if (step.do === "pause" || (step.do === "until" && step.lenient === true))
    return withoutStep(spent(job, moment.at));
  if (step.do !== "hosts")
    return abort(shift, job, place, givenUp(job, "what it waited for has not come about in time"));
  const late = (peer: MemberId): TaskOutcome => {
    const error: Refusal = { kind: "peer_timeout", facts: { peer: nameOf(state, peer) } };
    return { ok: false, error };
  };
  const tasks = step.tasks.map((task) =>
    task.outcome === null ? { ...task, outcome: late(task.peer) } : task,
  );
  const task = step.tasks.findIndex(({ outcome }) => outcome === null);
  const told = answered(state, job, step, { task, outcome: late(step.tasks[task]?.peer ?? "") });
  return withStep(told, place, { ...step, tasks });
}

/** Completes the job's current step and inserts `others` in its place. */
function withoutStep(job: Job, others: readonly JobStep[] = []): Job {
  const place = job.ops.findIndex((op) => !hasEnded(op));
  const ops = job.ops.map((op, i) =>
    i === place ? { ...op, steps: [...others, ...op.steps.slice(1)] } : op,
  );
  return { ...job, ops, waits: false };
}

/** Replaces the job's current step. */
function withStep(job: Job, place: number, step: JobStep): Job {
  const ops = job.ops.map((op, i) => (i === place ? { ...op, steps: op.steps.with(0, step) } : op));
  return { ...job, ops };
}

/** Retains only the last change of each record. */
function each(touched: readonly Touched[]): Touched[] {
  return [...new Map(touched.map((one) => [versionKey(one.topic, one.id), one])).values()];
}
