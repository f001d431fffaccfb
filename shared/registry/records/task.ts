import { Type, type Static } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";
import { RunOwner } from "#shared/model/one-off-instances.ts";
import { RunStatus, TASK_TIMEOUT_S_MAX, TaskName } from "#shared/model/tasks.ts";
import { INSTANCE_NICS_MAX } from "#shared/registry/limits.ts";
import { INSTANCE_FIELDS, INSTANCE_OPTIONS } from "./instance.ts";
import { Count, Id, Peer, Timestamp } from "./shared-field-schemas.ts";
import { GivenSizes } from "./workload-sizes.ts";
import { Mounts } from "#shared/model/volume-mounts.ts";

const { before_release: _beforeRelease, hvparams: _hvparams, ...OPTIONS } = INSTANCE_OPTIONS;

/** What each run of a task starts: a part of an instance's spec, with the version of its image. */
const TaskTemplate = Type.Object({
  image: INSTANCE_FIELDS.system,
  /** In MiB. */
  memory: INSTANCE_FIELDS.memory.properties.max,
  vcpus: INSTANCE_FIELDS.vcpus,
  ...OPTIONS,
  volumes: Type.Optional(Mounts),
  params: Type.Optional(INSTANCE_FIELDS.params),
  nics: Type.Optional(Type.Array(Type.Record(Type.String(), Type.String()), { maxItems: INSTANCE_NICS_MAX })),
  /** The name of the host group in which the runs are placed. */
  group: Type.Optional(Type.String({ maxLength: 256 })),
});
export type TaskTemplate = Readonly<Static<typeof TaskTemplate>>;

/** The fields of a task that a manifest sets. */
export const TASK_DEFINITION = {
  name: TaskName,
  template: TaskTemplate,
  /** A cron expression; null if the task runs only on request. */
  schedule: Nullable(Type.String({ maxLength: 256 })),
  timeZone: Type.String({ maxLength: 64 }),
  timeoutS: Type.Integer({ minimum: 1, maximum: TASK_TIMEOUT_S_MAX }),
};

/** A command that runs to its end in a one-off instance, on a schedule or on request. */
export const Task = Type.Object({
  id: Id,
  ...TASK_DEFINITION,
  /**
   * The occurrences up to this time have been started or missed. It follows the clock, also backwards. Null until the
   * leader has seen the schedule.
   */
  cursor: Nullable(Timestamp),
  /** The periods, in order, whose occurrences have been started. None in them starts again, whatever the clocks do. */
  started: Type.Array(Type.Object({ first: Timestamp, last: Timestamp })),
  /** Set by a recovery: occurrences after the cursor may have been started since the registry was copied. */
  isRecovered: Type.Optional(Type.Literal(true)),
  givenSizes: GivenSizes,
  createdAt: Timestamp,
});
export type Task = Readonly<Static<typeof Task>>;

/** One run of a task, of a user's command in a scaling group, or of a workload's `before_release`. */
export const Run = Type.Object({
  id: Count,
  owner: RunOwner,
  /** Counts the runs of its owner that the registry has known. */
  number: Count,
  status: RunStatus,
  /** The user who asked for the run; null for the schedule. */
  by: Nullable(Id),
  /** When the run was due, or requested. */
  dueAt: Timestamp,
  /** The time limit of a `before_release`. */
  timeoutS: Type.Optional(Count),
  /** How many occurrences in a row a `missed` record stands for. */
  missedCount: Type.Optional(Count),
  /** The run's instance. This stays when the instance is gone, since its host keeps the output. */
  instance: Nullable(Type.Object({ uuid: Id, host: Peer, image: Id })),
  startedAt: Nullable(Timestamp),
  /** The registry's `elapsedMs` at the start, by which a new leader knows how long the run has taken at least. */
  startedElapsedMs: Type.Optional(Count),
  endedAt: Nullable(Timestamp),
  exitCode: Nullable(Type.Integer()),
  /** Why the run waits, or did not succeed. It never quotes the output, which may hold secrets. */
  reason: Type.String(),
});
export type Run = Readonly<Static<typeof Run>>;
