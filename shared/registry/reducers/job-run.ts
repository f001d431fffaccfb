import type { Refusal } from "#shared/errors/kinds.ts";
import { canonicalJson } from "#shared/lib/order.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { JOB_LOG_CHARS_MAX, JOB_LOG_LINES_MAX, JOB_RESULT_CHARS_MAX } from "#shared/registry/limits.ts";
import { hasHeld, isAwaited, whyNever } from "#shared/registry/queries/jobs.ts";
import {
  hasEnded,
  type HostsStep,
  type Job,
  type JobEnd,
  type JobOp,
  type JobStep,
} from "#shared/registry/records/job.ts";
import { causeOf, spending, spent, tookStep, withParts } from "#shared/registry/reducers/job-times.ts";
import type { Touched } from "#shared/registry/reducers/outcome.ts";
import type { Moment, Rule } from "#shared/registry/reducers/rule.ts";
import { mayOrder } from "#shared/registry/rights.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { trialOf } from "#shared/registry/trial.ts";

/** Context for advancing jobs within one log entry. */
export interface Shift {
  readonly state: RegistryState;
  readonly moment: Moment;
  readonly ruleOf: (type: string) => Rule | undefined;
  /** Records changed so far. */
  readonly touched: Touched[];
  /** Number of commands that may still start in this log entry; the rest wait for a later one. */
  left: number;
}

type Taken =
  | { readonly kind: "done"; readonly result?: unknown }
  | { readonly kind: "failed"; readonly error: Refusal }
  /** The step waits for hosts, a condition or the next log entry. */
  | { readonly kind: "waits"; readonly step: JobStep };

/** Runs a job as far as currently possible and returns its updated record. */
export function proceed(shift: Shift, job: Job): Job {
  if (!job.dryRun) return work(shift, job);
  const trial = trialOf(shift.state);
  const rehearsed = work({ ...shift, state: trial.state, touched: [], left: Infinity }, job);
  trial.undo();
  return rehearsed;
}

function work(shift: Shift, begun: Job): Job {
  let job = begun;
  for (;;) {
    const { at } = shift.moment;
    const place = job.ops.findIndex((op) => !hasEnded(op));
    const op = job.ops[place];
    if (op === undefined) return ended(job, "success", at);
    const [step, ...rest] = op.steps;
    if (step === undefined) {
      job = changed(job, place, { ...op, status: "success" });
      continue;
    }
    if (isRollback(step)) {
      job = changed(job, place, { ...op, steps: rest });
      continue;
    }
    const isCanceling = job.status === "canceling";
    if (isCanceling && !(job.waits && step.do === "hosts")) return abort(shift, job, place, null);
    const cause = job.times === undefined ? null : causeOf(shift.state, step, place);
    const taken = take(shift, job, step);
    if (taken.kind === "failed")
      return abort(shift, tookStep(job, cause, at), place, isCanceling ? null : taken.error);
    if (taken.kind === "waits") {
      const waits = step.do !== "commands";
      const turn = waits && !job.waits ? job.turn + 1 : job.turn;
      const steps = [taken.step, ...rest];
      const now = { ...changed(job, place, { ...op, status: job.status, steps }), turn, waits };
      return cause === null || now.times?.at(-1)?.open === true ? now : spending(now, cause, at);
    }
    const result = taken.result === undefined ? op.result : kept(taken.result);
    const over = changed(job, place, { ...op, status: job.status, result, steps: rest });
    job = tookStep(withParts(shift.state, { ...over, waits: false }, step, at), cause, at);
  }
}

/**
 * Ends a job whose operation has failed, or is canceled (`error` is null). The commands of the operation's remaining rollback steps run in the same
 * log entry, so no lost host can prevent them. If they succeed, a failed job runs its other rollback steps, which must be lenient, before it ends.
 */
export function abort(shift: Shift, job: Job, place: number, error: Refusal | null): Job {
  const { at } = shift.moment;
  const op = job.ops[place] as JobOp;
  const rollback = job.dryRun ? [] : op.steps.filter(isRollback);
  const commands = rollback.flatMap((step) => (step.do === "commands" ? step.commands : []));
  // The job may have failed because its user lost the right to write.
  const isUndone = commands.length > 0 && perform(shift, { ...job, uid: null }, commands).kind === "done";
  const noted = isUndone ? logged(job, place, ["Rolling back what this operation created."], at) : job;
  if (error === null) return ended(noted, "canceled", at);
  if (!isUndone) return failed(job, place, error, at);
  const cleanup = rollback.filter((step) => step.do !== "commands").map(({ only: _only, ...step }) => step);
  const steps: JobStep[] = [...cleanup, { do: "fail", error }];
  return work(shift, { ...changed(spent(noted, at), place, { ...op, steps }), waits: false });
}

function isRollback(
  step: JobStep,
): step is Extract<JobStep, { do: "commands" | "until" | "hosts" }> & { readonly only: "rollback" } {
  return "only" in step && step.only === "rollback";
}

function take(shift: Shift, job: Job, step: JobStep): Taken {
  switch (step.do) {
    case "answer":
      return { kind: "done", result: step.result };
    case "pause":
    case "plan":
      return job.dryRun ? { kind: "done" } : { kind: "waits", step };
    case "fail":
      return { kind: "failed", error: step.error };
    case "commands":
      return shift.left > 0 ? perform(shift, job, step.commands) : { kind: "waits", step };
    case "until": {
      if (job.dryRun || step.conditions.every((condition) => hasHeld(shift.state, condition)))
        return { kind: "done" };
      const reason = whyNever(shift.state, step.conditions);
      return reason === null ? { kind: "waits", step } : { kind: "failed", error: givenUp(job, reason) };
    }
    case "hosts":
      return job.dryRun ? { kind: "done" } : gather(shift.state, job, step);
  }
}

/** Applies a step's commands atomically. */
function perform(shift: Shift, job: Job, commands: readonly { readonly type: string }[]): Taken {
  const { state, moment, ruleOf } = shift;
  const user = state.users.get(job.by);
  const may =
    user?.uid === job.uid && user.role !== "viewer" && commands.every(({ type }) => mayOrder(user, type));
  if (job.uid !== null && !may)
    return { kind: "failed", error: { kind: "forbidden", facts: { needs: "write" } } };
  const trial = trialOf(state);
  const touched: Touched[] = [];
  const result: object[] = [];
  for (const command of commands) {
    shift.left -= 1;
    const rule = ruleOf(command.type);
    const outcome = rule?.reduce(trial.state, command, moment);
    if (outcome?.ok !== true) {
      trial.undo();
      const unknown: Refusal = { kind: "unknown_command", facts: { type: command.type } };
      return { kind: "failed", error: outcome?.refusal ?? unknown };
    }
    touched.push(...outcome.touched);
    result.push(outcome.value);
  }
  trial.keep();
  shift.touched.push(...touched);
  return job.dryRun ? { kind: "done" } : { kind: "done", result };
}

/** Derives a `hosts` step's outcome from the task results reported so far. */
function gather(state: RegistryState, job: Job, step: HostsStep): Taken {
  const tasks = step.tasks.map((task) => {
    if (task.outcome !== null || isAwaited(state, job, task.peer)) return task;
    const error: Refusal = { kind: "member_not_found", facts: { peer: task.peer } };
    return { ...task, outcome: { ok: false as const, error } };
  });
  if (tasks.some(({ outcome }) => outcome === null)) return { kind: "waits", step: { ...step, tasks } };
  const bad = step.lenient === true ? null : tasks.find(({ outcome }) => outcome?.ok === false)?.outcome;
  if (bad?.ok === false)
    return { kind: "failed", error: bad.error ?? givenUp(job, "a host has given it up") };
  return { kind: "done", result: tasks.map(({ outcome }) => (outcome?.ok === true ? outcome.result : null)) };
}

export function ended(job: Job, status: JobEnd, at: EpochMs): Job {
  const ops = job.ops.map((op) => (hasEnded(op) ? op : { ...op, status, result: null, steps: [] }));
  return {
    ...spent(job, at),
    status,
    ops,
    locks: [],
    waits: false,
    startedAt: job.startedAt ?? at,
    endedAt: at,
  };
}

/** Fails a job at one operation. Later operations get the status `error` but no error of their own. */
export function failed(job: Job, place: number, error: Refusal, at: EpochMs): Job {
  const all = ended(job, "error", at);
  return changed(all, place, { ...(all.ops[place] as JobOp), error });
}

export function givenUp({ id }: Pick<Job, "id">, reason: string): Refusal {
  return { kind: "change_refused", facts: { what: `finish job ${id}`, reason } };
}

/** Appends lines to a job's log, dropping the oldest beyond `JOB_LOG_LINES_MAX`. */
export function logged(job: Job, op: number, texts: readonly string[], at: EpochMs): Job {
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

function changed(job: Job, place: number, op: JobOp): Job {
  return { ...job, ops: job.ops.with(place, op) };
}

function kept(result: unknown): unknown {
  return canonicalJson(result).length > JOB_RESULT_CHARS_MAX ? null : result;
}
