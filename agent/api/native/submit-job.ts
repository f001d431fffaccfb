import type { FastifyReply, FastifyRequest } from "fastify";

import { writeContext } from "#agent/api/http/caller-context.ts";
import type { Jobs } from "#agent/api/ports.ts";
import { jobSpecOf, type OperationPlan } from "#shared/jobs/operation-plan.ts";

/** Submits one job with the given operations, and returns the body of the 202 response. */
export async function submitJob(
  jobs: Jobs,
  request: FastifyRequest,
  reply: Pick<FastifyReply, "code">,
  ...operations: readonly OperationPlan[]
): Promise<{ job: number }> {
  const job = await jobs.submit(jobSpecOf(operations), writeContext(request));
  reply.code(202);
  return { job };
}
