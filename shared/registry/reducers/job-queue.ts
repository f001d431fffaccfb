import { canonicalJson } from "#shared/lib/order.ts";
import { dropJob, jobIndex, setJob } from "#shared/registry/job-index.ts";
import { JOBS_CHARS_MAX, JOBS_MAX } from "#shared/registry/limits.ts";
import { nextMove, type Move } from "#shared/registry/queries/jobs.ts";
import { hasEnded, type Job } from "#shared/registry/records/job.ts";
import { ended, failed, givenUp, logged, proceed, type Shift } from "#shared/registry/reducers/job-run.ts";
import { spending, spent } from "#shared/registry/reducers/job-times.ts";

/** Advances all jobs in queue order, as far as one log entry's budget allows. */
export function settle(shift: Shift): void {
  while (shift.left > 0) {
    const move = nextMove(shift.state);
    if (move === null) return;
    shift.left -= 1;
    put(shift, moved(shift, move));
  }
}

function moved(shift: Shift, { job, verdict }: Move): Job {
  const { at } = shift.moment;
  switch (verdict.kind) {
    case "goes_on":
      return proceed(shift, job);
    case "begins":
      return proceed(shift, { ...spent(job, at), status: "running", startedAt: at });
    case "canceled":
      return ended(logged(job, 0, [verdict.reason], at), "canceled", at);
    case "fails":
      return failed(job, 0, givenUp(job, verdict.reason), at);
    case "queued":
    case "waiting": {
      const ops = job.ops.map((op) => ({ ...op, status: verdict.kind }));
      return { ...spending(job, verdict.cause, at), status: verdict.kind, ops };
    }
  }
}

/** Stores a job after a canonical JSON round trip, so that all agents serve identical bytes. */
export function put({ state, touched }: Pick<Shift, "state" | "touched">, job: Job): void {
  const text = canonicalJson(job);
  const record = JSON.parse(text) as Job;
  setJob(state.jobs, { ...record, size: text.length });
  touched.push({ topic: "jobs", op: "set", id: String(job.id) });
}

/** Evicts the oldest finished jobs until one more fits. */
export function forgetOld({ state, touched }: Shift): void {
  const { jobs } = state;
  // IDs only increase and snapshots store them in order, so every agent iterates oldest first.
  for (const job of jobs.values()) {
    if (jobs.size < JOBS_MAX && jobIndex(jobs).chars <= JOBS_CHARS_MAX) return;
    if (!hasEnded(job)) continue;
    dropJob(jobs, job);
    touched.push({ topic: "jobs", op: "delete", id: String(job.id) });
  }
}
