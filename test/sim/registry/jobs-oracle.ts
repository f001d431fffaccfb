import type { Command, CommandOf } from "#shared/registry/command-catalog.ts";
import type { Job } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const FINAL_STATUSES = ["success", "error", "canceled"];
const ACTIVE_STATUSES = ["running", "canceling"];
/** Maximum number of concurrently running jobs that wait on hosts or conditions. */
const SLOTS = 64;

const isOver = ({ status }: Job): boolean => FINAL_STATUSES.includes(status);

/** Returns the name of the zone that a job operation creates. */
export const zoneOf = (id: number, op: number): string => `job ${id} operation ${op}`;

/**
 * Checks job invariants after each log entry, using only caller-visible records and none of the queue's code. Reports
 * each violation as a sentence.
 */
export class JobsOracle {
  #before = new Map<number, Job>();
  /** The submit command of each job, by job id. */
  readonly #submissions = new Map<number, CommandOf<"job.submit">>();

  submitted(id: number, command: CommandOf<"job.submit">): void {
    this.#submissions.set(id, command);
  }

  violations(state: Readonly<RegistryState>): readonly string[] {
    const jobs = [...state.jobs.values()].toSorted((a, b) => a.id - b.id);
    const out: string[] = [];
    for (const job of jobs) {
      const before = this.#before.get(job.id);
      if (before !== undefined && isOver(before) && before !== job)
        out.push(`${job.id} has changed after its end`);
      if (before !== undefined && before.logged > job.logged) out.push(`${job.id} has lost lines of its log`);
      const hadBegun = before !== undefined && !["queued", "waiting"].includes(before.status);
      if (!hadBegun && (ACTIVE_STATUSES.includes(job.status) || job.status === "success"))
        out.push(...this.#dependencyViolations(job, state));
      if (isOver(job) !== (job.endedAt !== null)) out.push(`${job.id} is over without an end`);
      if (!isOver(job) && !ACTIVE_STATUSES.includes(job.status) && !this.#mustWait(job, jobs))
        out.push(`${job.id} waits for nothing`);
      out.push(...this.#effects(job, state), ...gapsIn(job));
    }
    const atWork = jobs.filter(({ status }) => ACTIVE_STATUSES.includes(status));
    for (const [i, one] of atWork.entries())
      for (const other of atWork.slice(i + 1))
        if (locksConflict(one, other)) out.push(`${one.id} and ${other.id} have one lock`);
    this.#before = new Map(jobs.map((job) => [job.id, job]));
    return out;
  }

  #dependencyViolations(job: Job, { jobs }: Readonly<RegistryState>): string[] {
    const early = job.depends.filter(({ job: id, statuses }) => {
      const other = jobs.get(id);
      const ends: readonly string[] = statuses.length === 0 ? FINAL_STATUSES : statuses;
      return other === undefined || !ends.includes(other.status);
    });
    return early.map((one) => `${job.id} has not waited for ${one.job}`);
  }

  #mustWait(job: Job, jobs: readonly Job[]): boolean {
    const open = (one: Job): boolean =>
      one.depends.some(({ job: id }) => jobs.some((other) => other.id === id && !isOver(other)));
    if (open(job)) return true;
    if (jobs.filter(({ status }) => ACTIVE_STATUSES.includes(status)).length >= SLOTS) return true;
    const earlier = jobs.filter((other) => {
      if (other === job || isOver(other)) return false;
      if (ACTIVE_STATUSES.includes(other.status)) return true;
      const isBefore = other.priority === job.priority ? other.id < job.id : other.priority < job.priority;
      return isBefore && !open(other);
    });
    return earlier.some((other) => locksConflict(job, other));
  }

  /** Checks that a successful operation created its zone exactly once and that no unexpected zone exists. */
  #effects(job: Job, { zones }: Readonly<RegistryState>): string[] {
    const submission = this.#submissions.get(job.id);
    if (submission === undefined) return [];
    const names = [...zones.values()].map(({ name }) => name);
    return job.ops.flatMap(({ status }, op) => {
      const makes = JSON.stringify(submission.ops[op]).includes(zoneOf(job.id, op)) && !job.dryRun;
      const made = names.filter((name) => name === zoneOf(job.id, op)).length;
      if (status === "success")
        return made === Number(makes) ? [] : [`${job.id}/${op} was done ${made} times`];
      return made === 0 || ACTIVE_STATUSES.includes(status) || makes
        ? []
        : [`${job.id}/${op} was done all the same`];
    });
  }
}

/** Checks that a job's timing spans have no gaps between its receipt and its end or current wait. */
function gapsIn({ id, times, receivedAt, endedAt }: Job): string[] {
  if (times === undefined) return [`${id} does not keep its times`];
  let at = 0;
  const out: string[] = [];
  for (const [i, { from = 0, ms = 0, open, ...what }] of times.entries()) {
    if (from !== at) out.push(`${id} has a gap before ${JSON.stringify(what)}`);
    if ((open === true) !== (endedAt === null && i === times.length - 1)) out.push(`${id} has an open end`);
    at = from + ms;
  }
  return endedAt === null || at === endedAt - receivedAt ? out : [...out, `${id} took longer than its steps`];
}

function locksConflict(one: Job, other: Job): boolean {
  return one.locks.some(({ object, shared }) =>
    other.locks.some((held) => held.object === object && !(shared === true && held.shared === true)),
  );
}

/** Returns the commands that hosts and the leader would send to end each running job's current step. */
export function completionCommands({ jobs }: Readonly<RegistryState>): readonly Command[] {
  return [...jobs.values()].flatMap((job): Command[] => {
    const step = ACTIVE_STATUSES.includes(job.status)
      ? job.ops.find((op) => !FINAL_STATUSES.includes(op.status))?.steps[0]
      : undefined;
    const { id, turn } = job;
    if (step?.do === "until") return [{ type: "job.expire", id, turn }];
    if (step?.do !== "hosts") return [];
    return step.tasks.flatMap(({ outcome }, task): Command[] => {
      if (outcome !== null) return [];
      return [{ type: "job.report", id, turn, task, outcome: { ok: true, result: null }, ran: 1 }];
    });
  });
}
