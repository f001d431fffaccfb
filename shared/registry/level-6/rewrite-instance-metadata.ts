import { liveJobs, currentOpIndex } from "#shared/registry/queries/jobs.ts";
import { runOf } from "#shared/registry/queries/tasks.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { EntryContext } from "#shared/registry/reducers/define-command.ts";
import { instanceRules } from "#shared/registry/reducers/instance.ts";
import { putJob } from "#shared/registry/reducers/job-queue.ts";
import { failJob, jobAbandonedError } from "#shared/registry/reducers/job-step-execution.ts";
import { recordSet, type Touched } from "#shared/registry/reducers/result-types.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { fieldsOf, type WithMetadata } from "./instance-metadata.ts";
import { awaitsBeforeRelease } from "./unfinished-jobs.ts";

/** Turns each instance's metadata into fields. A `before_release` that a recovery finds has no run, and is ended. */
export function rewriteInstanceMetadata(state: RegistryState, entry: EntryContext): Touched[] {
  const touched: Touched[] = [];
  const all: WithMetadata<Instance>[] = [...state.instances.values()];
  for (const stored of all) {
    const { metadata: _metadata, ...others } = stored;
    const { uuid } = stored;
    const of = runOf(state, uuid)?.owner;
    const instance: Instance = { ...others, ...fieldsOf(stored), ...(of && { owner: { kind: "run", of } }) };
    state.instances.set(uuid, instance);
    touched.push(recordSet("instances", uuid));
    if (instance.owner?.kind !== "run" || instance.owner.of.kind !== "release") continue;
    const deleted = instanceRules["instance.delete"].reduce(state, { uuid }, entry);
    if (deleted.ok) touched.push(...deleted.touched);
  }
  for (const job of liveJobs(state)) {
    if (!job.ops.some(({ steps }) => steps.some(awaitsBeforeRelease))) continue;
    const error = jobAbandonedError(job, "the cluster was recovered during its before_release");
    putJob({ state, touched }, failJob(job, currentOpIndex(job), error, entry.at));
  }
  return touched;
}
