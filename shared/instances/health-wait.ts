import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { JOB_STEP_MS_MAX } from "#shared/registry/limits.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { anySchedulableHost, type ClusterView } from "./cluster-view.ts";
import { hostTaskStep } from "./job-steps.ts";

export const AWAIT_HEALTH_TASK = "instances.await-health";

/**
 * Returns the stage in which a job waits until standalone instances pass their health checks. Any host can watch them.
 * It sets the deadline itself, because that may depend on their images.
 */
export function healthWaitStages(
  view: ClusterView,
  instances: readonly Pick<Instance, "uuid" | "name">[],
): readonly { readonly text: string; readonly steps: StepSpec[] }[] {
  const host = instances.length === 0 ? undefined : anySchedulableHost(view);
  if (host === undefined) return [];
  const uuids = instances.map(({ uuid }) => uuid);
  const text = `wait for ${formatNameList(instances.map(({ name }) => name))}`;
  return [{ text, steps: [hostTaskStep(AWAIT_HEALTH_TASK, host, { uuids }, JOB_STEP_MS_MAX)] }];
}
