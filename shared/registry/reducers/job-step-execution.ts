import type { Refusal } from "#shared/errors/kinds.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { JOB_LOG_CHARS_MAX, JOB_LOG_LINES_MAX, JOB_RESULT_CHARS_MAX } from "#shared/registry/limits.ts";
import {
  isConditionMet,
  isAwaited,
  unsatisfiableReason,
  currentOpIndex,
} from "#shared/registry/queries/jobs.ts";
import {
  hasEnded,
  type HostsStep,
  type Job,
  type JobEnd,
  type JobOp,
  type JobStep,
} from "#shared/registry/records/job.ts";
import { phaseOfStep, startPhase, endPhase, recordStepDone, recordNodeWaits } from "./job-timeline.ts";
import type { Touched } from "./result-types.ts";
import type { EntryContext, Rule } from "./define-command.ts";
import { mayRunInJob } from "#shared/registry/permissions.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { beginTransaction } from "#shared/registry/state-transaction.ts";
import { reduceAsDeployer } from "#shared/registry/deployers/command-limits.ts";
import { deployerOf } from "#shared/registry/deployers/own-objects.ts";
import { withGivenSizes } from "#shared/registry/deployers/size-limits.ts";

/** A command that changes many records counts against the budget once more for each so many. */
const RECORDS_PER_COMMAND = 2;

/** Context for advancing jobs within one log entry. */
export interface JobContext {
  readonly state: RegistryState;
  readonly entry: EntryContext;
  readonly ruleOf: (type: string) => Rule | undefined;
  readonly touched: Touched[];
  /** Number of job commands that may still start in this log entry; the rest wait for a later one. */
  budget: number;
}

type StepOutcome =
  | { readonly kind: "done"; readonly result?: unknown }
  | { readonly kind: "failed"; readonly error: Refusal }
  /** The job step waits for hosts, a condition or the next log entry. */
  | { readonly kind: "waits"; readonly step: JobStep };

/** Runs a job as far as currently possible and returns its updated record. */
export function advanceJob(context: JobContext, job: Job): Job {
  if (!job.dryRun) return runSteps(context, job);
  const transaction = beginTransaction(context.state);
  const dryRunJob = runSteps({ ...context, state: transaction.state, touched: [], budget: Infinity }, job);
  transaction.rollback();
  return dryRunJob;
}

function runSteps(context: JobContext, initial: Job): Job {
  let job = initial;
  for (;;) {
    const { at } = context.entry;
    const opIndex = currentOpIndex(job);
    const op = job.ops[opIndex];
    if (op === undefined) return endJob(job, "success", at);
    const [step, ...rest] = op.steps;
    if (step === undefined) {
      job = withOp(job, opIndex, { ...op, status: "success" });
      continue;
    }
    if (isRollback(step)) {
      job = withOp(job, opIndex, { ...op, steps: rest });
      continue;
    }
    const isCanceling = job.status === "canceling";
    if (isCanceling && !(job.waits && step.do === "hosts")) return abort(context, job, opIndex, null);
    const phase = job.times === undefined ? null : phaseOfStep(context.state, step, opIndex);
    const stepOutcome = runStep(context, job, step);
    if (stepOutcome.kind === "failed")
      return abort(context, recordStepDone(job, phase, at), opIndex, isCanceling ? null : stepOutcome.error);
    if (stepOutcome.kind === "waits") {
      const waits = step.do !== "commands";
      const turn = waits && !job.waits ? job.turn + 1 : job.turn;
      const steps = [stepOutcome.step, ...rest];
      const waiting = { ...withOp(job, opIndex, { ...op, status: job.status, steps }), turn, waits };
      return phase === null || waiting.times?.at(-1)?.open === true
        ? waiting
        : startPhase(waiting, phase, at);
    }
    const result = stepOutcome.result === undefined ? op.result : capResult(stepOutcome.result);
    const completed = withOp(job, opIndex, { ...op, status: job.status, result, steps: rest });
    job = recordStepDone(recordNodeWaits(context.state, { ...completed, waits: false }, step, at), phase, at);
  }
}

/**
 * Ends a job whose operation has failed, or is canceled (`error` is null). The commands of the operation's remaining rollback steps run in the same
 * log entry, so no lost host can prevent them. If they succeed, a failed job runs its other rollback steps, which must be lenient, before it ends.
 */
export function abort(context: JobContext, job: Job, opIndex: number, error: Refusal | null): Job {
  const { at } = context.entry;
  const op = job.ops[opIndex] as JobOp;
  const rollback = job.dryRun ? [] : op.steps.filter(isRollback);
  const commands = rollback.flatMap((step) => (step.do === "commands" ? step.commands : []));
  // Roll back without checking the user: the job may have failed because they lost the right to write.
  const isUndone =
    commands.length > 0 && runCommands(context, { ...job, uid: null }, commands).kind === "done";
  const noted = isUndone
    ? appendJobLog(job, opIndex, ["Rolling back what this operation created."], at)
    : job;
  if (error === null) return endJob(noted, "canceled", at);
  if (!isUndone) return failJob(job, opIndex, error, at);
  const cleanup = rollback.filter((step) => step.do !== "commands").map(({ only: _only, ...step }) => step);
  const steps: JobStep[] = [...cleanup, { do: "fail", error }];
  return runSteps(context, { ...withOp(endPhase(noted, at), opIndex, { ...op, steps }), waits: false });
}

function isRollback(
  step: JobStep,
): step is Extract<JobStep, { do: "commands" | "until" | "hosts" }> & { readonly only: "rollback" } {
  return "only" in step && step.only === "rollback";
}

function runStep(context: JobContext, job: Job, step: JobStep): StepOutcome {
  switch (step.do) {
    case "answer":
      return { kind: "done", result: step.result };
    case "pause":
    case "plan":
      return job.dryRun ? { kind: "done" } : { kind: "waits", step };
    case "fail":
      return { kind: "failed", error: step.error };
    case "commands":
      return context.budget > 0 ? runCommands(context, job, step.commands) : { kind: "waits", step };
    case "until": {
      if (job.dryRun || step.conditions.every((condition) => isConditionMet(context.state, condition)))
        return { kind: "done" };
      const reason = unsatisfiableReason(context.state, step.conditions);
      return reason === null
        ? { kind: "waits", step }
        : { kind: "failed", error: jobAbandonedError(job, reason, "failed") };
    }
    case "hosts":
      return job.dryRun ? { kind: "done" } : collectTaskOutcomes(context.state, job, step);
  }
}

/** Applies a job step's registry commands atomically. */
function runCommands(
  context: JobContext,
  job: Job,
  commands: readonly { readonly type: string }[],
): StepOutcome {
  const { state, ruleOf } = context;
  // Records name the job's user, not the agent whose log entry advanced the job.
  const entry = { ...context.entry, by: job.by };
  const user = state.users.get(job.by);
  const isAuthorized = user?.uid === job.uid && mayRunInJob(user, commands);
  if (job.uid !== null && !isAuthorized)
    return { kind: "failed", error: { kind: "forbidden", facts: { needs: "write" } } };
  const deployer = isAuthorized ? deployerOf(user) : null;
  // A job without a user comes from a host's own socket.
  const isByAdministrator = job.uid === null || user?.role === "admin";
  const transaction = beginTransaction(state);
  const touched: Touched[] = [];
  const result: object[] = [];
  for (const command of commands) {
    context.budget -= 1;
    const reduce = () =>
      withGivenSizes(transaction.state, { command, isByAdministrator }, () =>
        ruleOf(command.type)?.reduce(transaction.state, command, entry),
      );
    const outcome =
      deployer === null ? reduce() : reduceAsDeployer(transaction.state, deployer, command, reduce);
    if (outcome?.ok !== true) {
      transaction.rollback();
      const unknown: Refusal = { kind: "unknown_command", facts: { type: command.type } };
      return { kind: "failed", error: outcome?.refusal ?? unknown };
    }
    context.budget -= Math.floor(outcome.touched.length / RECORDS_PER_COMMAND);
    touched.push(...outcome.touched);
    result.push(outcome.value);
  }
  transaction.commit();
  context.touched.push(...touched);
  return job.dryRun ? { kind: "done" } : { kind: "done", result };
}

function collectTaskOutcomes(state: RegistryState, job: Job, step: HostsStep): StepOutcome {
  const tasks = step.tasks.map((task) => {
    if (task.outcome !== null || isAwaited(state, job, task.peer)) return task;
    const error: Refusal = { kind: "member_not_found", facts: { peer: task.peer } };
    return { ...task, outcome: { ok: false as const, error } };
  });
  if (tasks.some(({ outcome }) => outcome === null)) return { kind: "waits", step: { ...step, tasks } };
  const bad = step.lenient === true ? null : tasks.find(({ outcome }) => outcome?.ok === false)?.outcome;
  if (bad?.ok === false)
    return { kind: "failed", error: bad.error ?? jobAbandonedError(job, "a host aborted its task") };
  return { kind: "done", result: tasks.map(({ outcome }) => (outcome?.ok === true ? outcome.result : null)) };
}

export function endJob(job: Job, status: JobEnd, at: EpochMs): Job {
  const ops = job.ops.map((op) => (hasEnded(op) ? op : { ...op, status, result: null, steps: [] }));
  return {
    ...endPhase(job, at),
    status,
    ops,
    locks: [],
    waits: false,
    startedAt: job.startedAt ?? at,
    endedAt: at,
  };
}

/** Fails a job at one operation. Later operations get the status `error` but no error of their own. */
export function failJob(job: Job, opIndex: number, error: Refusal, at: EpochMs): Job {
  const all = endJob(job, "error", at);
  return withOp(all, opIndex, { ...(all.ops[opIndex] as JobOp), error });
}

export function jobAbandonedError(
  { id }: Pick<Job, "id">,
  reason: string,
  wait?: "timed_out" | "failed",
): Refusal {
  return { kind: "change_refused", facts: { what: `finish job ${id}`, reason, ...(wait && { wait }) } };
}

export function appendJobLog(job: Job, op: number, texts: readonly string[], at: EpochMs): Job {
  if (texts.length === 0) return job;
  const lines = texts.map((text, i) => ({
    at,
    op,
    serial: job.logged + 1 + i,
    text: text.slice(0, JOB_LOG_CHARS_MAX),
  }));
  const log = [...job.log, ...lines].slice(-JOB_LOG_LINES_MAX);
  return { ...job, log, logged: job.logged + texts.length };
}

function withOp(job: Job, opIndex: number, op: JobOp): Job {
  return { ...job, ops: job.ops.with(opIndex, op) };
}

function capResult(result: unknown): unknown {
  return canonicalJson(result).length > JOB_RESULT_CHARS_MAX ? null : result;
}
