import { hasEnded, type Job } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Number of finished jobs in listings. Older ones are archived: retrievable by id until they are purged. */
const LISTED_MAX = 512;

/** Returns all unfinished jobs and the most recent finished ones, sorted by id. */
export function listedJobs({ jobs }: Pick<RegistryState, "jobs">): readonly Job[] {
  const byId = [...jobs.values()].sort((a, b) => b.id - a.id);
  let ended = 0;
  return byId.filter((job) => !hasEnded(job) || (ended += 1) <= LISTED_MAX).toReversed();
}

export function jobOf({ jobs }: Pick<RegistryState, "jobs">, id: number): Job | null {
  return jobs.get(id) ?? null;
}
