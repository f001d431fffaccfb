import type { FastifyRequest } from "fastify";

import type { Jobs } from "#agent/api/ports.ts";
import { partialWriteContext, writeContext } from "#agent/api/http/caller-context.ts";
import { DryRunEnded, reviewOf } from "#agent/api/http/dry-run.ts";
import { jobSpecOf, type OperationPlan } from "#shared/jobs/operation-plan.ts";
import { epochMs } from "#shared/lib/time.ts";
import { JobEnd } from "#shared/registry/records/job.ts";

import { queryFlag, queryValue } from "./url-query-params.ts";
import { badRequest } from "./errors.ts";
import type { OpcodeName } from "./opcodes.ts";

/** An opcode with the commands and steps that implement it. */
export interface OpcodeWork extends OperationPlan<OpcodeName> {
  /** Gives each of a request's jobs its own idempotency key. Their losses are checked together: see `requireAcceptedLosses`. */
  readonly part?: string;
}

const DRY_RUN_LOG_LINE = " - INFO: dry-run mode requested, not actually executing the operation";

/**
 * Submits a job and returns its id, the response of Ganeti writes. Registry-only changes are complete on return. Reads
 * `dry-run` and `reason` from the query; `depends`, `priority` and `comment` from the body.
 */
export async function submit(
  jobs: Pick<Jobs, "submit">,
  request: FastifyRequest,
  ...operations: readonly [OpcodeWork, ...OpcodeWork[]]
): Promise<number> {
  const { params, part } = operations[0];
  const { depends, priority } = params;
  const isDry = queryFlag(request, "dry-run");
  return jobs.submit(
    {
      ...jobSpecOf(operations.map((work) => planOf(work, isDry))),
      ...(depends === undefined ? {} : { depends: parseDependencies(depends) }),
      ...(typeof priority === "number" ? { priority } : {}),
      ...(isDry ? { dry_run: true } : {}),
      reason: reasonTrailOf(request),
    },
    part === undefined ? writeContext(request) : partialWriteContext(request, part),
  );
}

/** Throws unless the losses of all of a request's jobs together are those that the caller has confirmed, if any. */
export async function requireAcceptedLosses(
  jobs: Jobs,
  request: FastifyRequest,
  ...operations: readonly [OpcodeWork, ...OpcodeWork[]]
): Promise<void> {
  if (reviewOf(request).acceptedLosses === undefined) return;
  const dryRun: Jobs["submit"] = (job, context) => jobs.submit(job, { ...context, review: "dry_run" });
  await submit({ submit: dryRun }, request, ...operations).catch((error: unknown) => {
    if (!(error instanceof DryRunEnded)) throw error;
  });
}

function planOf(work: OpcodeWork, isDry: boolean): OperationPlan {
  const { depends: _depends, priority: _priority, debug_level: _level, ...params } = work.params;
  return { ...work, params, ...(isDry && { log: [...(work.log ?? []), DRY_RUN_LOG_LINE] }) };
}

function parseDependencies(depends: unknown) {
  return (depends as readonly (readonly [number, readonly string[]])[]).map(([job, statuses]) => {
    // A relative job id would refer to an earlier job of this request, and there is none.
    if (job < 1) throw badRequest("depends", "Relative job IDs are not supported; use an absolute job ID");
    const ends = statuses.map((status) => {
      const known = JobEnd.enum.find((end) => end === status);
      if (known === undefined)
        throw badRequest(
          "depends",
          `'${status}' is not a final job status; use one of ${JobEnd.enum.join(", ")}`,
        );
      return known;
    });
    return { job, statuses: ends };
  });
}

function reasonTrailOf(request: FastifyRequest) {
  const at = epochMs(Date.now());
  const url = request.routeOptions.url ?? "";
  const resource = url.replace(/^\/2\//, "").replaceAll(/[/:-]+/g, "_");
  const text = queryValue(request, "reason");
  return [
    ...(text === undefined ? [] : [{ source: "gnt:user", text: text.slice(0, 1024), at }]),
    { source: `gnt:library:rlib2:${resource}`, text: "", at },
  ];
}
