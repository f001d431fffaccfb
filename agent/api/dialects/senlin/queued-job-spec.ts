import type { JobSpec } from "#shared/jobs/job-spec.ts";
import {
  queueLockOf,
  orderJobSpec,
  type ActionOrder,
  type ActionSubject,
  type ActionRequest,
} from "#shared/scaling-groups/action-job-specs.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import { senlinError } from "./errors.ts";

const RETRY_AFTER_S = 5;

interface QueueOptions {
  readonly order: ActionOrder;
  readonly subject: ActionSubject;
  /** Limit on the cluster's queued actions of any kind; `what` names them in the error. */
  readonly maxQueued: number;
  readonly what: string;
}

/** Builds a job that is planned once earlier actions on its cluster finish. It stays queued however long that takes. */
export function queuedJobSpec(
  registry: Readonly<RegistryState>,
  request: ActionRequest,
  cluster: Pick<ScalingGroup, "id" | "name">,
  { order, subject, maxQueued, what }: QueueOptions,
): JobSpec {
  const queueLock = queueLockOf(cluster);
  const waiting = liveJobs(registry).filter(({ locks }) =>
    locks.some(({ object }) => object === queueLock.object),
  );
  if (waiting.length >= maxQueued) {
    const why = `${waiting.length} ${what} are already queued for the cluster '${cluster.name}', and the limit is ${maxQueued}. Try again later.`;
    throw senlinError("ActionConflict", why, RETRY_AFTER_S);
  }
  return { ...orderJobSpec(request, subject, order), locks: [queueLock] };
}
