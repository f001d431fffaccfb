import type { FastifyContextConfig, FastifyRequest } from "fastify";

import type { Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import type { Job, JobHead } from "#shared/contract/jobs.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { classOf } from "#shared/errors/error-categories.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import { jobOf, listedJobs } from "#shared/jobs/job-list.ts";
import { failedInstancesOf } from "#shared/jobs/failed-instances.ts";
import { jobTitle, operationTitle } from "#shared/jobs/job-titles.ts";
import { maskedOperation } from "#shared/registry/queries/masked-operations.ts";
import { timelineOf, type TimelineEntry } from "#shared/jobs/timeline.ts";
import type { Job as JobRecord, JobOp } from "#shared/registry/records/job.ts";
import { versionOf } from "#shared/registry/record-versions.ts";

import { READ_CLUSTER, defineRoutes, OPERATE, orDeployer } from "./route-access.ts";
import { deployerOfCaller, reachOf } from "#agent/api/http/caller-reach.ts";

const READ_JOBS: FastifyContextConfig = { ...READ_CLUSTER, shows: { topics: ["jobs"] } };
const READ_JOB: FastifyContextConfig = { ...READ_CLUSTER, shows: { record: { topic: "jobs", param: "id" } } };
const CATCH_UP_MS_MAX = 10_000;

export const JOB_NOTE =
  "The response contains a job ID. Poll `GET /muster/v1/jobs/{id}` until the job has finished.";

/** Routes that list, show and cancel asynchronous jobs. */
export const jobRoutes = defineRoutes("Jobs", (route, { jobs, queries, registry }) => {
  const requireJob = (request: FastifyRequest, id: string): JobRecord => {
    const reach = reachOf(request, queries.registry);
    const job = jobOf(queries.registry, Number(id));
    if (job !== null && reach.hasJob(job)) return job;
    if (job !== null && reach.deployer !== null)
      throw new AppError("forbidden", { needs: `access job ${id}: a deployer sees only its own jobs` });
    throw new AppError("not_found", { what: `job ${id}` });
  };

  route("GET /jobs", orDeployer(READ_JOBS))
    .describe("listJobs", "List active and recently finished jobs")
    .handle(async (request) => {
      const shown = listedJobs(queries.registry).filter(reachOf(request, queries.registry).hasJob);
      return { jobs: shown.map((job) => toSummary(queries, job)) };
    });

  route("GET /jobs/:id", orDeployer(READ_JOB))
    .describe("getJob", "Get a job with its operations, log and timings")
    .about(
      "A job has finished when `status` is `success`, `error` or `canceled`. To wait for the next change, pass the job's `index` as the query parameter `index`.",
    )
    .handle(async (request) => {
      const { id } = request.params;
      // An agent that has just restarted, perhaps for this job, may not have replayed it yet.
      if (Number(id) >= queries.registry.nextJobId)
        await registry.readBarrier({ timeoutMs: CATCH_UP_MS_MAX }).catch(() => {});
      return toJob(queries, requireJob(request, id));
    });

  route("DELETE /jobs/:id", orDeployer(OPERATE))
    .describe("cancelJob", "Cancel a job")
    .handle(async (request) => {
      const { id } = request.params;
      if (deployerOfCaller(request.principal) !== null) requireJob(request, id);
      await jobs.cancel(Number(id), writeContext(request, { topic: "jobs", id }));
      return toJob(queries, requireJob(request, id));
    });
});

function toSummary({ registry }: Queries, job: JobRecord): JobHead {
  const { id, status, by, ops, receivedAt, startedAt, endedAt } = job;
  return {
    id,
    status,
    summary: ops.map(({ name }) => name),
    title: jobTitle(registry, job),
    by,
    received_at_ms: receivedAt,
    started_at_ms: startedAt,
    ended_at_ms: endedAt,
  };
}

function toJob(queries: Queries, job: JobRecord): Job {
  const { registry } = queries;
  const failed = failedInstancesOf(registry, job).map((one) => ({
    ...one,
    host: registry.members.get(one.host)?.name ?? null,
  }));
  return {
    ...toSummary(queries, job),
    ...(failed.length > 0 && { failed_instances: failed }),
    index: versionOf(registry, "jobs", String(job.id)),
    priority: job.priority,
    dry_run: job.dryRun,
    ...(job.parent !== undefined && { parent: job.parent }),
    depends: job.depends.map(({ job: id, statuses }) => ({ job: id, statuses: [...statuses] })),
    locks: job.locks.map(({ object, shared = false }) => ({ object, shared })),
    reason: job.reason.map(({ source, text, at }) => ({ source, text, at_ms: at })),
    operations: job.ops.map((op) => ({
      ...toOperation(maskedOperation(op)),
      title: operationTitle(registry, op),
    })),
    ...(job.times === undefined ? {} : { times: timelineOf(registry, job).map(toTime) }),
    log: job.log.map(({ serial, op, at, text }) => ({ serial, operation: op, at_ms: at, text })),
  };
}

function toOperation({
  name,
  params,
  status,
  result,
  error,
}: JobOp): Omit<Job["operations"][number], "title"> {
  return { name, params, status, result, error: toError(error) };
}

function toTime({ do: kind, op, text, beganAt, endedAt, waited, ran, host, error }: TimelineEntry) {
  return {
    kind,
    operation: op,
    text,
    began_at_ms: beganAt,
    ended_at_ms: endedAt,
    waited_ms: waited,
    ran_ms: ran,
    host,
    error: toError(error),
  };
}

function toError(known: Refusal | null): Job["operations"][number]["error"] {
  if (known === null) return null;
  const { kind, message, facts } = AppError.of(known);
  return { code: kind, class: classOf(kind), message, facts: { ...facts } };
}
