import { Type, type Static } from "typebox";

import { JobEnd, JobStatus } from "#shared/registry/records/job.ts";
import { Nullable } from "#shared/model/nullable.ts";

export { DrainReport } from "#shared/model/drain-report.ts";

const SummaryFields = {
  id: Type.Integer(),
  status: JobStatus,
  /** Names of the job's operations. */
  summary: Type.Array(Type.String()),
  /** What the job does, in plain words that may change between versions. */
  title: Type.String(),
  by: Type.String(),
  received_at_ms: Type.Integer(),
  started_at_ms: Nullable(Type.Integer()),
  ended_at_ms: Nullable(Type.Integer()),
};

/** GET jobs: active and recently finished jobs, ordered by ID. */
export const JobHead = Type.Object(SummaryFields);
export type JobHead = Static<typeof JobHead>;
export const JobList = Type.Object({ jobs: Type.Array(JobHead) });

const JobError = Type.Object({
  code: Type.String(),
  class: Type.String(),
  message: Type.String(),
  facts: Type.Record(Type.String(), Type.Unknown()),
});

const JobOperation = Type.Object({
  name: Type.String(),
  title: SummaryFields.title,
  params: Type.Record(Type.String(), Type.Unknown()),
  status: JobStatus,
  /** The job operation's result; null until it has succeeded. */
  result: Type.Unknown(),
  /** Why the operation failed; null if an earlier operation was the cause. */
  error: Nullable(JobError),
});

const JobPhase = Type.Object({
  /**
   * Kind of job phase. For waits before the job started: `jobs`, `lock`, `place` or `filter`. Afterwards the step's
   * kind, or `node` for a wait within a step.
   */
  kind: Type.String(),
  /** Zero-based index of the job operation that this phase belongs to. */
  operation: Type.Integer(),
  text: Type.String(),
  began_at_ms: Type.Integer(),
  /** When the job phase ended; null while it is in progress. */
  ended_at_ms: Nullable(Type.Integer()),
  waited_ms: Type.Integer(),
  ran_ms: Type.Integer(),
  host: Nullable(Type.String()),
  /** Why the job phase failed, unless its operation already reports the error. */
  error: Nullable(JobError),
});

/** A job's full details, as returned by GET and DELETE jobs/{id}. */
export const Job = Type.Object({
  ...SummaryFields,
  /** Log index of the job's last change. Pass it as `?index=` to wait for the next change. */
  index: Type.Integer(),
  operations: Type.Array(JobOperation),
  /** Job priority, from -20 (most urgent) to 19. */
  priority: Type.Integer(),
  dry_run: Type.Boolean(),
  /** The job that started this one, such as a drain. */
  parent: Type.Optional(Type.Integer()),
  /** Jobs that must finish first with one of `statuses`; an empty list accepts any outcome. */
  depends: Type.Array(Type.Object({ job: Type.Integer(), statuses: Type.Array(JobEnd) })),
  /** Objects that the job locks; empty once it has finished. */
  locks: Type.Array(Type.Object({ object: Type.String(), shared: Type.Boolean() })),
  reason: Type.Array(Type.Object({ source: Type.String(), text: Type.String(), at_ms: Type.Integer() })),
  /** The job's phases and their timings. Absent for jobs that 0.2.0 stored. */
  times: Type.Optional(Type.Array(JobPhase)),
  /** The instances whose output may explain the job's failure, and the number of a group's failed release. Since 0.6.0. */
  failed_instances: Type.Optional(
    Type.Array(
      Type.Object({
        name: Type.String(),
        uuid: Type.String(),
        host: Nullable(Type.String()),
        release: Nullable(Type.Integer()),
      }),
    ),
  ),
  /** The job's most recent log lines; `operation` is a zero-based index into its operations. */
  log: Type.Array(
    Type.Object({
      serial: Type.Integer(),
      operation: Type.Integer(),
      at_ms: Type.Integer(),
      text: Type.String(),
    }),
  ),
});
export type Job = Static<typeof Job>;
