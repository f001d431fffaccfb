import { hasEnded, type Job } from "#shared/registry/records/job.ts";

/** Aggregates over all jobs, so that submitting a job need not scan the whole archive. */
interface JobIndex {
  /** IDs of unfinished jobs. */
  readonly live: Set<number>;
  chars: number;
  count: number;
}

type Jobs = Map<number, Job>;

/** Job indexes are derived from the records and rebuilt after a snapshot is loaded. */
const INDEXES = new WeakMap<Readonly<Jobs>, JobIndex>();

export function jobIndex(jobs: Readonly<Jobs>): Readonly<JobIndex> {
  return getOrBuildIndex(jobs);
}

/** Inserts or updates a job. All job writes must go through here to keep the index current. */
export function setJob(jobs: Jobs, job: Job): void {
  const index = getOrBuildIndex(jobs);
  const former = jobs.get(job.id);
  jobs.set(job.id, job);
  index.count = jobs.size;
  index.chars += job.size - (former?.size ?? 0);
  if (hasEnded(job)) index.live.delete(job.id);
  else index.live.add(job.id);
}

/** Deletes a job. All job deletions must go through here to keep the index current. */
export function dropJob(jobs: Jobs, { id, size }: Job): void {
  const index = getOrBuildIndex(jobs);
  jobs.delete(id);
  index.count = jobs.size;
  index.chars -= size;
  index.live.delete(id);
}

function getOrBuildIndex(jobs: Readonly<Jobs>): JobIndex {
  const cached = INDEXES.get(jobs);
  if (cached?.count === jobs.size) return cached;
  const index: JobIndex = { live: new Set(), chars: 0, count: jobs.size };
  for (const job of jobs.values()) {
    index.chars += job.size;
    if (!hasEnded(job)) index.live.add(job.id);
  }
  INDEXES.set(jobs, index);
  return index;
}
