import type { Job } from "#shared/contract/jobs.ts";
import { validOrNull } from "#shared/contract/schema-validation.ts";
import { InstanceDetail } from "#shared/contract/workloads.ts";

import { call, CliError, responseError, type Target } from "./api-client.ts";
import { reviewLosses } from "./confirm-data-loss.ts";
import type { ConnectionOptions } from "./connection-options.ts";
import { runJobAt } from "./jobs.ts";

export const INSTANCES_PATH = "/muster/v1/instances";
export const INSTANCE_HELP = "instance name, short name or UUID";

export function instancePath(instance: string): string {
  return `${INSTANCES_PATH}/${encodeURIComponent(instance)}`;
}

export async function fetchInstance(target: Target, instance: string): Promise<InstanceDetail> {
  const path = instancePath(instance);
  const response = await call(target, "GET", path);
  const found = validOrNull(InstanceDetail, response.json);
  if (found !== null) return found;
  if (response.text.includes('"instance_not_found"'))
    throw new CliError("the instance does not exist; run `muster instances` to list instances");
  throw responseError(target, "GET", path, response);
}

/** Runs an operation on an instance, after a review of what it would lose. */
export async function runRiskyOperation(
  target: Target,
  options: ConnectionOptions,
  instance: string,
  operation: string,
  body: object = {},
): Promise<Job> {
  const path = `${instancePath(instance)}/${operation}`;
  await reviewLosses(target, options, { method: "POST", path, body });
  return runJobAt(target, "POST", path, body);
}
