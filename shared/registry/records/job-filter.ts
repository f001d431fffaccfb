import { Type, type Static } from "typebox";

import { Count, Id } from "./shared-field-schemas.ts";
import { Reason } from "./job.ts";

/** A condition on jobs; `is` is a query filter (`shared/lib/ganeti-query-filter.ts`). */
export const JobPredicate = Type.Object({
  /** What to match: the job's ID (`watermark` stands for the filter's watermark), any operation, or any reason. */
  of: Type.Enum(["jobid", "opcode", "reason"]),
  is: Type.Unknown(),
});
export type JobPredicate = Readonly<Static<typeof JobPredicate>>;

/**
 * Effect on a matching job. `accept`: run it. `continue`: try the next filter. `pause`: keep it queued. `reject`:
 * cancel it. `limit`: keep it queued while the maximum number of matching jobs are running.
 */
export const FilterAction = Type.Enum(["accept", "continue", "pause", "reject", "limit"]);

/** An administrator's rule for unstarted jobs (Ganeti, "Filtering of jobs for the Ganeti job queue"). */
export const JobFilter = Type.Object({
  uuid: Id,
  /** The highest job ID when the filter was created. */
  watermark: Count,
  /** The job filter's priority; lower values are evaluated first. */
  priority: Count,
  /** A job matches the filter if it satisfies all predicates. */
  predicates: Type.Array(JobPredicate),
  action: FilterAction,
  /** Maximum concurrently running jobs, for the action `limit`. */
  most: Count,
  /** Who created the job filter, and why. */
  reason: Type.Array(Reason),
});
export type JobFilter = Readonly<Static<typeof JobFilter>>;
