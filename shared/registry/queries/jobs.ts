import type { MemberId } from "#shared/lib/ids.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";
import { JOBS_RUNNING_MAX } from "#shared/registry/limits.ts";
import { matchingJobFilter } from "./job-filters.ts";
import {
  hasEnded,
  type Condition,
  type Job,
  type JobStep,
  type JobTime,
} from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { recordAt } from "#shared/registry/tables.ts";

type State = Readonly<RegistryState>;
type WaitCause = Pick<JobTime, "do" | "on" | "behind">;

/** The scheduler's decision for an unfinished job. */
type Verdict =
  /** The job is running, and its wait has succeeded or can never succeed. */
  | { readonly kind: "goes_on" }
  /** The job cannot start yet; `kind` becomes its status. */
  | { readonly kind: "queued" | "waiting"; readonly cause: WaitCause }
  | { readonly kind: "begins" }
  /** A dependency of the job was canceled, or a filter rejects the job. */
  | { readonly kind: "canceled"; readonly reason: string }
  /** A dependency of the job finished with an unacceptable status. */
  | { readonly kind: "fails"; readonly reason: string };

const jobIndex = defineIndex<Job>(
  (job) => (hasEnded(job) ? [] : ["live"]),
  ({ size }) => size,
);

export const liveJobCount = ({ jobs }: State): number => jobIndex(jobs).get("live").size;

/** Returns the size of all job records, in characters. */
export const totalJobChars = ({ jobs }: State): number => jobIndex(jobs).totalWeight;

/** Returns unfinished jobs: running ones first, then the rest in start order. */
export function liveJobs({ jobs }: Pick<State, "jobs">): readonly Job[] {
  const live = [...jobIndex(jobs).get("live")];
  return live.length > 1 ? live.sort(bySchedulingOrder) : live;
}

export function liveChildrenOf(state: Pick<State, "jobs">, id: number): readonly Job[] {
  return liveJobs(state).filter(({ parent }) => parent === id);
}

function bySchedulingOrder(a: Job, b: Job): number {
  return Number(isJobRunning(b)) - Number(isJobRunning(a)) || a.priority - b.priority || a.id - b.id;
}

/** Whether a new job would finish within the log entry that submits it. */
export function finishesOnSubmit(state: State, job: Job): boolean {
  const live = [...liveJobs(state), job].sort(bySchedulingOrder);
  return isSynchronous(job) && scheduleJobs(state, live).get(job.id)?.kind === "begins";
}

export function isJobRunning({ status }: Pick<Job, "status">): boolean {
  return status === "running" || status === "canceling";
}

export function currentOpIndex({ ops }: Job): number {
  return ops.findIndex((op) => !hasEnded(op));
}

/** The step for whose hosts or conditions the job waits; null when it waits for none. */
export function awaitedStep(job: Job): JobStep | null {
  if (!isJobRunning(job) || !job.waits) return null;
  return job.ops.find((op) => !hasEnded(op))?.steps[0] ?? null;
}

/** Whether a job still waits for a host. It skips removed hosts and, once canceled, failed ones. */
export function isAwaited({ members }: Pick<State, "members">, { status }: Job, peer: MemberId): boolean {
  const member = members.get(peer);
  return member !== undefined && (status !== "canceling" || member.failedAt === null);
}

/** The job that holds or is next to hold an object's lock: the first exclusive claimant, if any. */
interface Claim {
  readonly shared: boolean;
  readonly job: number;
}

/**
 * Returns a scheduling decision for each unstarted job. Locks are granted in queue order: a job waiting for a lock
 * blocks later claimants, so shared locks cannot starve an exclusive one. Jobs waiting for dependencies block nothing.
 *
 * @param live In the order of `liveJobs`.
 */
function scheduleJobs(state: State, live: readonly Job[]): ReadonlyMap<number, Verdict> {
  const verdicts = new Map<number, Verdict>();
  const locks = new Map<string, Claim>();
  const filters = new Filters(state);
  let slots = JOBS_RUNNING_MAX;
  // A parent takes no slot, or enough of them would keep their own children from starting.
  const parents = new Set(live.map(({ parent }) => parent));
  for (const job of live) {
    const started = isJobRunning(job);
    const verdict = started ? null : (filters.verdictOf(job) ?? verdictOf(state, job, locks, slots));
    if (verdict !== null) verdicts.set(job.id, verdict);
    if (started && !parents.has(job.id)) slots -= 1;
    if (started || verdict?.kind === "begins") filters.recordStart(job);
    const claims =
      started ||
      verdict?.kind === "begins" ||
      (verdict?.kind === "waiting" && firstPendingDependency(state, job) === null);
    if (!claims) continue;
    for (const { object, shared = false } of job.locks) {
      const held = locks.get(object);
      if (held === undefined || (held.shared && !shared)) locks.set(object, { shared, job: job.id });
    }
  }
  return verdicts;
}

/** Applies the administrators' job filters to unstarted jobs. */
class Filters {
  readonly #state: State;
  readonly #runningByFilter = new Map<string, number>();

  constructor(state: State) {
    this.#state = state;
  }

  recordStart(job: Job): void {
    const rule = matchingJobFilter(this.#state, job);
    if (rule !== null) this.#runningByFilter.set(rule.uuid, (this.#runningByFilter.get(rule.uuid) ?? 0) + 1);
  }

  /** Returns the job filters' scheduling decision for a job, or null if no filter blocks it. */
  verdictOf(job: Job): Verdict | null {
    const rule = matchingJobFilter(this.#state, job);
    if (rule?.action === "reject") return { kind: "canceled", reason: `the filter ${rule.uuid} rejects it` };
    const isFull = rule?.action === "limit" && (this.#runningByFilter.get(rule.uuid) ?? 0) >= rule.most;
    if (rule?.action !== "pause" && !isFull) return null;
    return { kind: "queued", cause: { do: "filter", on: rule.uuid } };
  }
}

function verdictOf(state: State, job: Job, locks: ReadonlyMap<string, Claim>, slots: number): Verdict {
  for (const { job: id, statuses } of job.depends) {
    const other = state.jobs.get(id);
    if (other === undefined) return { kind: "fails", reason: `job ${id}, on which it depends, is not known` };
    const { status } = other;
    if (!hasEnded(other) || statuses.length === 0 || statuses.some((expected) => expected === status))
      continue;
    if (status === "canceled")
      return { kind: "canceled", reason: `job ${id}, on which it depends, was canceled` };
    return { kind: "fails", reason: `job ${id}, on which it depends, ended with ${status}` };
  }
  const awaited = firstPendingDependency(state, job);
  if (awaited !== null) return { kind: "waiting", cause: { do: "jobs", on: String(awaited) } };
  for (const { object, shared = false } of job.locks) {
    const held = locks.get(object);
    if (held !== undefined && !(shared && held.shared))
      return { kind: "waiting", cause: { do: "lock", on: object, behind: held.job } };
  }
  return slots > 0 || isSynchronous(job) ? { kind: "begins" } : { kind: "queued", cause: { do: "place" } };
}

function firstPendingDependency({ jobs }: State, { depends }: Job): number | null {
  const awaited = depends.find(({ job: id }) => {
    const other = jobs.get(id);
    return other !== undefined && !hasEnded(other);
  });
  return awaited?.job ?? null;
}

/** Whether a job finishes within the log entry that starts it. */
function isSynchronous({ ops, dryRun }: Job): boolean {
  const waits: readonly string[] = ["hosts", "until", "pause", "plan"];
  return dryRun || ops.every(({ steps }) => steps.every((step) => !waits.includes(step.do)));
}

export interface JobTransition {
  readonly job: Job;
  readonly verdict: Verdict;
}

/** Returns the first possible job state transition; null if all jobs are waiting. */
export function nextJobTransition(state: State): JobTransition | null {
  const live = liveJobs(state);
  if (live.length === 0) return null;
  const verdicts = scheduleJobs(state, live);
  for (const job of live) {
    const verdict = verdicts.get(job.id) ?? { kind: "goes_on" };
    if (verdict.kind === "goes_on" ? canAdvance(state, job) : changesJobRecord(job, verdict))
      return { job, verdict };
  }
  return null;
}

/** Whether a scheduling decision changes an unstarted job's status or, if it has a timeline, its wait cause. */
function changesJobRecord(
  { status, times }: Job,
  verdict: Exclude<Verdict, { readonly kind: "goes_on" }>,
): boolean {
  if (verdict.kind !== status) return true;
  return times !== undefined && "cause" in verdict && times.at(-1)?.do !== verdict.cause.do;
}

/** Whether a running job's wait is over, because it succeeded or can never succeed. */
function canAdvance(state: State, job: Job): boolean {
  const step = awaitedStep(job);
  if (step?.do === "hosts")
    return step.tasks.every(({ peer, outcome }) => outcome !== null || !isAwaited(state, job, peer));
  // Only a command from the leader ends a `pause` or `plan` step.
  if (step?.do === "pause" || step?.do === "plan") return false;
  if (step?.do !== "until") return true;
  return (
    step.conditions.every((condition) => isConditionMet(state, condition)) ||
    unsatisfiableReason(state, step.conditions) !== null
  );
}

export function isConditionMet(state: State, { topic, id, is }: Condition): boolean {
  const record = recordAt(state, topic, id);
  if ("gone" in is) return record === undefined;
  if (record === undefined) return is.or_gone === true;
  return is.in.some((value) => value === record[is.field]);
}

export function unsatisfiableReason(state: State, conditions: readonly Condition[]): string | null {
  for (const { topic, id, is } of conditions) {
    if ("gone" in is) continue;
    const value = recordAt(state, topic, id)?.[is.field];
    if (is.never?.some((one) => one === value) === true)
      return `${topic}/${id} has ${is.field} ${String(value)}`;
  }
  return null;
}
