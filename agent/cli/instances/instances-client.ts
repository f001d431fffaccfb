import { callApi, CliError, ResponseError, type Target } from "#agent/cli/client/api-client.ts";
import { reviewLosses } from "#agent/cli/command/confirm-data-loss.ts";
import type { ConnectionOptions } from "#agent/cli/command/connection-options.ts";
import { runJob, type JobRequest } from "#agent/cli/command/jobs.ts";
import type { Job } from "#shared/contract/jobs.ts";
import type { InstanceDetail } from "#shared/contract/workloads.ts";

export const INSTANCE_HELP = "instance name, short name or UUID";

export function fetchInstance(target: Target, instance: string): Promise<InstanceDetail> {
  return callApi(target, "GET /instances/:instance", { instance }).catch((error: unknown) => {
    if (error instanceof ResponseError && error.refusal?.code === "instance_not_found")
      throw new CliError("the instance does not exist; run `muster instances` to list instances");
    throw error;
  });
}

/** Runs an operation on an instance, after a review of what it would lose. */
export async function runRiskyOperation(
  target: Target,
  options: ConnectionOptions,
  request: JobRequest,
): Promise<Job> {
  await reviewLosses(target, options, request);
  return runJob(target, request);
}
