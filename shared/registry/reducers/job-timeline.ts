import type { Refusal } from "#shared/errors/kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { JOB_TIMES_MAX } from "#shared/registry/limits.ts";
import { nodeWaitsOf } from "#shared/registry/queries/group-node-wait-times.ts";
import { isConditionMet } from "#shared/registry/queries/jobs.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { HostsStep, Job, JobStep, JobTime, TaskOutcome } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { groupWaitOf } from "#shared/registry/queries/reconciled-groups.ts";
import { isRecord } from "#shared/lib/json.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";

// Maintains job timelines. A job without `times` never gets any.

type PhaseInfo = Omit<JobTime, "from" | "ms" | "open" | "serial">;

/** Ends the job's current phase and starts a new one. */
export function startPhase(job: Job, cause: PhaseInfo, at: EpochMs): Job {
  const { times, ...rest } = endPhase(job, at);
  if (times === undefined) return job;
  return withTimes(rest, [...times, { ...cause, ...from(job, at), open: true }]);
}

export function endPhase(job: Job, at: EpochMs): Job {
  const last = openPhase(job);
  if (last === null) return job;
  const { open: _open, ...phase } = last;
  return addClosedPhase({ ...job, times: job.times?.slice(0, -1) ?? [] }, phase, at);
}

export function recordStepDone(job: Job, cause: PhaseInfo | null, at: EpochMs): Job {
  if (job.times === undefined || cause === null) return job;
  return openPhase(job) === null
    ? addClosedPhase(job, { ...cause, ...from(job, at) }, at)
    : endPhase(job, at);
}

export function recordNodeWaits(state: Readonly<RegistryState>, job: Job, step: JobStep, at: EpochMs): Job {
  if (job.times === undefined) return job;
  const { from: startMs = 0 } = openPhase(job) ?? from(job, at);
  return nodeWaitsOf(state, step, { since: job.receivedAt + startMs, at }).reduce<Job>(
    (updated, { overAt, ...part }) =>
      addClosedPhase(updated, { ...part, ...(startMs > 0 && { from: startMs }) }, overAt),
    job,
  );
}

/** Records a host's result in the current phase, which retains the first failed task or else the last to finish. */
export function recordTaskOutcome(
  state: Readonly<RegistryState>,
  job: Job,
  { tasks, lenient }: HostsStep,
  report: { readonly task: number; readonly outcome: TaskOutcome; readonly ran?: number | undefined },
): Job {
  const { task, outcome, ran } = report;
  const last = openPhase(job);
  const firstFailed = tasks.findIndex((one) => one.outcome?.ok === false);
  if (last === null || (firstFailed !== -1 && (outcome.ok || firstFailed < task))) return job;
  const { ran: _ran, error: _error, ...rest } = last;
  const updated: JobTime = {
    ...rest,
    host: nameOf(state, tasks[task]?.peer ?? ""),
    ...(ran === undefined ? {} : { ran }),
    ...(lenient === true && !outcome.ok && outcome.error !== null ? { error: outcome.error } : {}),
  };
  return replaceOpenPhase(job, updated);
}

/** Records in the job's timeline that another host restarts a failed host's task. */
export function recordTakeover(state: Readonly<RegistryState>, job: Job, from: MemberId, at: EpochMs): Job {
  const last = openPhase(job);
  if (last === null) return job;
  const { from: _from, open: _open, ...cause } = last;
  const host = nameOf(state, from);
  const error: Refusal = { kind: "peer_unreachable", facts: { peer: host } };
  return startPhase(replaceOpenPhase(job, { ...last, host, error }), cause, at);
}

/** Describes a step for its job's timeline; null for steps that do no work. */
export function phaseOfStep(state: Readonly<RegistryState>, step: JobStep, index: number): PhaseInfo | null {
  const op = index === 0 ? {} : { op: index };
  const [group] = groupWaitOf(step)?.groups ?? [];
  if (group !== undefined)
    return { do: "until", on: `${SCALING_GROUPS_TOPIC}/${group}`, field: "working", ...op };
  if (step.do === "plan" && isRecord(step.order) && step.order["what"] === "drain_host")
    return { do: "until", on: "jobs", field: "parent", ...op };
  switch (step.do) {
    case "answer":
    case "fail":
      return null;
    case "pause":
    case "plan":
      return { do: step.do, ...op };
    case "commands":
      return { do: "commands", on: step.commands[0]?.type ?? "", ...op };
    case "hosts":
      return {
        do: "hosts",
        on: step.work,
        ...(step.tasks.length === 1 ? {} : { hosts: step.tasks.length }),
        ...op,
      };
    case "until": {
      const { conditions } = step;
      const awaited = conditions.find((one) => !isConditionMet(state, one)) ?? conditions[0];
      if (awaited === undefined) return { do: "until", ...op };
      const { topic, id, is } = awaited;
      return { do: "until", on: `${topic}/${id}`, ...("gone" in is ? {} : { field: is.field }), ...op };
    }
  }
}

function from({ receivedAt }: Job, at: EpochMs): Pick<JobTime, "from"> {
  return at > receivedAt ? { from: at - receivedAt } : {};
}

function openPhase({ times }: Job): JobTime | null {
  const last = times?.at(-1);
  return last?.open === true ? last : null;
}

function replaceOpenPhase(job: Job, updated: JobTime): Job {
  return { ...job, times: job.times?.with(-1, updated) ?? [] };
}

/** Inserts a phase that ended at `at` into a job's timeline, before the phase in progress. */
function addClosedPhase(job: Job, phase: JobTime, at: EpochMs): Job {
  const { times = [], receivedAt, logged } = job;
  const open = openPhase(job);
  const before = open === null ? times : times.slice(0, -1);
  const after = open === null ? [] : [open];
  const ms = at - receivedAt - (phase.from ?? 0);
  if (ms <= 0) return withTimes(job, [...before, phase, ...after]);
  const serial = logged + 1;
  return { ...withTimes(job, [...before, { ...phase, ms, serial }, ...after]), logged: serial };
}

/** Sets a job's timeline, dropping the shortest phase beyond `JOB_TIMES_MAX`. */
function withTimes(job: Omit<Job, "times">, times: readonly JobTime[]): Job {
  if (times.length <= JOB_TIMES_MAX) return { ...job, times: [...times] };
  const shortest = Math.min(...times.map(({ ms = 0, open }) => (open === true ? Infinity : ms)));
  const index = times.findIndex(({ ms = 0, open }) => open !== true && ms === shortest);
  return { ...job, times: times.toSpliced(index, 1) };
}
