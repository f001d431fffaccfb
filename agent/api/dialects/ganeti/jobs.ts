import type { FastifyRequest } from "fastify";
import { Type } from "typebox";

import { Flag, Integer, object, orNull, returns, Text, Texts } from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { jobOf, listedJobs } from "#shared/jobs/job-list.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { hasEnded, type Job } from "#shared/registry/records/job.ts";

import { queryFlag } from "./url-query-params.ts";
import { readGetBody } from "./http-get-body-parser.ts";
import { badRequest } from "./errors.ts";
import { READ_JOB, READ_JOBS, WAIT, OPERATE } from "./route-access.ts";
import { logOf, toFullJob, toJob, JobView, LogEntries } from "./job-view.ts";
import type { OpcodeParams } from "./opcode-param-validation.ts";
import { defineRoutes } from "./register-route.ts";
import { returnsList } from "./operation-docs.ts";

/** Long-poll timeout, the same as Ganeti's. */
const WAIT_MS = 10_000;

/** Job routes. They cover jobs submitted through any API. */
export const jobRoutes = defineRoutes("Jobs", (route, { queries, jobs }) => {
  route("GET /2/jobs", READ_JOBS)
    .describe("listJobs", "List jobs", returnsList(JobView))
    .handle((request) => {
      const listed = listedJobs(queries.registry);
      if (queryFlag(request, "bulk")) return listed.map(toJob);
      return listed.map(({ id }) => ({ id, uri: `/2/jobs/${id}` }));
    });

  route("GET /2/jobs/:job", READ_JOB)
    .describe("getJob", "Get a job with its results and log", returns(JobView))
    .handle((request) => {
      const job = jobOf(queries.registry, idIn(request));
      if (job === null) throw jobNotFound(request);
      return toFullJob(queries.registry, job);
    });

  route("DELETE /2/jobs/:job", OPERATE)
    .describe("cancelJob", "Cancel a job; returns a success flag and a message")
    .with(returns(Type.Tuple([Flag, Text])))
    .handle(async (request) => {
      const id = idIn(request);
      const missing = [false, `Job ${id} not found in queue`];
      const before = jobOf(queries.registry, id);
      if (before !== null && hasEnded(before)) return missing;
      try {
        const status = await jobs.cancel(id, writeContext(request));
        if (status === "canceled") return [true, "Job successfully cancelled"];
        return status === "canceling"
          ? [false, "Job no longer waiting, can't cancel (informed it anyway)"]
          : missing;
      } catch (error) {
        if (isKind(error, "not_found")) return missing;
        throw error;
      }
    });

  // This GET has a body, which lists the fields to watch.
  route("GET /2/jobs/:job/wait", WAIT)
    .describe("waitForJob", "Wait up to 10 s for a job to change; returns null on timeout")
    .with(
      returns(orNull(object({ job_info: Type.Array(Type.Unknown()), log_entries: LogEntries })), {
        body: object(
          { fields: Texts },
          { previous_job_info: orNull(Type.Array(Type.Unknown())), previous_log_serial: orNull(Integer) },
        ),
      }),
    )
    .about(
      "If your client cannot send a body with GET, wait with the `index` parameter of `GET /2/jobs/{job}` instead.",
    )
    .handle(async (request) => {
      const { hasChanged, format } = parseWaitRequest(queries, await readGetBody(request));
      const { by, signal } = writeContext(request);
      const options = { by, signal: signal ?? new AbortController().signal, timeoutMs: WAIT_MS };
      const job = await jobs.wait(idIn(request), hasChanged, options);
      if (job === null) throw jobNotFound(request);
      return hasEnded(job) || hasChanged(job) ? format(job) : null;
    });
});

/** Parses the job fields to watch and the values that the client last saw. Throws `bad_request`. */
function parseWaitRequest(queries: Queries, body: unknown) {
  const given = (typeof body === "object" && body !== null ? body : {}) as OpcodeParams;
  const { fields, previous_job_info: before = null, previous_log_serial: serial = null } = given;
  if (fields === undefined) throw badRequest("fields", "Required parameter 'fields' is missing");
  if (!Array.isArray(fields)) throw badRequest("fields", "The 'fields' parameter should be a list");
  if (before !== null && !Array.isArray(before))
    throw badRequest("previous_job_info", "The 'previous_job_info' parameter should be a list");
  if (serial !== null && typeof serial !== "number")
    throw badRequest("previous_log_serial", "The 'previous_log_serial' parameter should be a number");
  const valuesIn = (job: Job): unknown[] => {
    const full: OpcodeParams = toFullJob(queries.registry, job);
    return fields.map((name) => full[String(name)] ?? null);
  };
  const newLines = (job: Job) => logOf(queries.registry, job, (line) => line.serial > (serial ?? 0));
  return {
    hasChanged: (job: Job) =>
      canonicalJson(valuesIn(job)) !== canonicalJson(before) || newLines(job).length > 0,
    format: (job: Job) => ({ job_info: valuesIn(job), log_entries: newLines(job) }),
  };
}

function idIn(request: FastifyRequest): number {
  const { job } = request.params as { readonly job: string };
  if (!/^\d{1,15}$/.test(job)) throw jobNotFound(request);
  return Number(job);
}

function jobNotFound({ params }: FastifyRequest): AppError {
  return new AppError("not_found", { what: `job ${(params as { readonly job: string }).job}` });
}
