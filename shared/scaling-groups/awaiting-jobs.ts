import { lockOf } from "#shared/instances/job-steps.ts";
import { JOBS_RUNNING_MAX } from "#shared/registry/limits.ts";
import { isJobRunning, liveJobs } from "#shared/registry/queries/jobs.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { actionIdOf } from "./action-job-specs.ts";
import { nodeIdOf } from "#shared/registry/queries/instance-owners.ts";

/** Returns the IDs of the running jobs that change an instance or its scaling group, and of their parents. */
export function jobsAwaiting(state: Readonly<RegistryState>, instance: Instance): number[] {
  // The node may already belong to the instance's successor.
  const node = state.groupNodes.get(nodeIdOf(instance) ?? "");
  const group = state.scalingGroups.get(node?.cluster ?? "");
  const waiting = group?.desiredState?.waiting.map(({ action }) => action) ?? [];
  const actions = new Set([node?.action, group?.action, ...waiting]);
  const { object } = lockOf(instance.uuid);
  const own = liveJobs(state).filter(
    (job) =>
      isJobRunning(job) && (actions.has(actionIdOf(job)) || job.locks.some((one) => one.object === object)),
  );
  return [...new Set(own.flatMap(({ id, parent }) => [id, parent ?? id]))].slice(0, JOBS_RUNNING_MAX);
}
