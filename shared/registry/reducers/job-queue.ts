import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { JOBS_CHARS_MAX, JOBS_MAX } from "#shared/registry/limits.ts";
import { nextJobTransition, type JobTransition, totalJobChars } from "#shared/registry/queries/jobs.ts";
import { hasEnded, type Job } from "#shared/registry/records/job.ts";
import {
  endJob,
  failJob,
  jobAbandonedError,
  appendJobLog,
  advanceJob,
  type JobContext,
} from "./job-step-execution.ts";
import { startPhase, endPhase } from "./job-timeline.ts";
import { recordSet, recordDeleted } from "./result-types.ts";

/** Advances all jobs in queue order, as far as one log entry's budget allows. */
export function advanceJobs(context: JobContext): void {
  while (context.budget > 0) {
    const transition = nextJobTransition(context.state);
    if (transition === null) return;
    context.budget -= 1;
    putJob(context, applyTransition(context, transition));
  }
}

function applyTransition(context: JobContext, { job, verdict }: JobTransition): Job {
  const { at } = context.entry;
  switch (verdict.kind) {
    case "goes_on":
      return advanceJob(context, job);
    case "begins":
      return advanceJob(context, { ...endPhase(job, at), status: "running", startedAt: at });
    case "canceled":
      return endJob(appendJobLog(job, 0, [verdict.reason], at), "canceled", at);
    case "fails":
      return failJob(job, 0, jobAbandonedError(job, verdict.reason), at);
    case "queued":
    case "waiting": {
      const ops = job.ops.map((op) => ({ ...op, status: verdict.kind }));
      return { ...startPhase(job, verdict.cause, at), status: verdict.kind, ops };
    }
  }
}

/** Stores a job after a canonical JSON round trip, so that all agents serve identical bytes. */
export function putJob({ state, touched }: Pick<JobContext, "state" | "touched">, job: Job): void {
  const text = canonicalJson(job);
  const record = JSON.parse(text) as Job;
  state.jobs.set(job.id, { ...record, size: text.length });
  const id = String(job.id);
  touched.push(recordSet("jobs", id));
  if (hasEnded(job) && state.jobStages.delete(id)) touched.push(recordDeleted("jobStages", id));
}

/** Evicts the oldest finished jobs until one more fits. */
export function evictFinishedJobs({ state, touched }: JobContext): void {
  const { jobs } = state;
  // Job IDs only increase and snapshots store jobs in order, so every agent iterates oldest first.
  for (const job of jobs.values()) {
    if (jobs.size < JOBS_MAX && totalJobChars(state) <= JOBS_CHARS_MAX) return;
    if (!hasEnded(job)) continue;
    jobs.delete(job.id);
    touched.push(recordDeleted("jobs", String(job.id)));
  }
}
