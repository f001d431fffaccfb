import { Type, type Static, type TNever } from "typebox";

import { pickFields } from "#shared/lib/pick-fields.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { RunStatus, TASK_TIMEOUT_S_MAX } from "#shared/model/tasks.ts";
import { about, fields, TEMPLATE_SPEC } from "./manifest-fields.ts";

// Tasks in a manifest and in the native API (docs/guides/TASKS.md).

/** The fields that a task shares with a scaling group's instances. */
export const TASK_TEMPLATE_FIELDS = [
  "image",
  "entrypoint",
  "command",
  "user",
  "memory",
  "vcpus",
  "env",
  "env_file",
  "params",
  "files",
  "volumes",
  "uses",
  "container_port",
  "host_network",
  "nics",
  "group",
  "stop_timeout_s",
] as const;

const NOT_SERVING = "a task serves no requests";
/** What an anchor that a task shares with a scaling group is likely to have, and why a task does not take it. */
const WHY_NOT_IN_TASKS = {
  disks: "a run keeps no data; use a named volume or a database",
  health: NOT_SERVING,
  port: NOT_SERVING,
  https: NOT_SERVING,
  size: "a task has one run at a time",
  before_release: "a task has no releases; leave it to the scaling group",
};
const NOT_IN_TASKS = Object.fromEntries(
  Object.entries(WHY_NOT_IN_TASKS).map(([field, why]) => [
    field,
    Type.Never({ description: `omitted, because ${why}` }),
  ]),
) as Record<keyof typeof WHY_NOT_IN_TASKS, TNever>;

export const TaskSpec = fields({
  ...pickFields(TEMPLATE_SPEC, TASK_TEMPLATE_FIELDS),
  schedule: Type.String({
    maxLength: 256,
    description: 'A cron expression such as "0 3 * * *", or a name such as @daily. Default: only on request.',
  }),
  time_zone: Type.String({ maxLength: 64, description: "The time zone of the schedule. Default: UTC." }),
  timeout_s: about(
    Type.Integer({ minimum: 1, maximum: TASK_TIMEOUT_S_MAX }),
    "How long a run may take. Default: an hour.",
  ),
  ...NOT_IN_TASKS,
});
export type TaskSpec = Static<typeof TaskSpec>;

const Text = Type.String();
const Time = Type.Integer();

export const RunView = Type.Object({
  id: Type.Integer(),
  /** A run belongs to a task, or is a command in a scaling group. For a `before_release`, both are null. */
  task: Nullable(Text),
  scaling_group: Nullable(Text),
  number: Type.Integer(),
  status: RunStatus,
  /** Why the run waits, or did not succeed. */
  reason: Text,
  /** The user who asked for the run; null for the schedule. */
  by: Nullable(Text),
  due_ms: Time,
  /** How many occurrences in a row were missed, at least; 0 unless the status is `missed`. */
  missed_count: Type.Integer(),
  started_ms: Nullable(Time),
  ended_ms: Nullable(Time),
  exit_code: Nullable(Type.Integer()),
  host: Nullable(Text),
  image: Nullable(Text),
});
export type RunView = Static<typeof RunView>;

export const TaskView = Type.Object({
  id: Text,
  name: Text,
  /** `NAME+VERSION`, or the name of an image in the hosts' settings. */
  image: Text,
  schedule: Nullable(Text),
  time_zone: Text,
  timeout_s: Type.Integer(),
  /** The next occurrence. It is in the past while it waits for the active run. */
  next_ms: Nullable(Time),
  /** Newest first. The list of tasks has only the newest two. */
  runs: Type.Array(RunView),
});
export type TaskView = Static<typeof TaskView>;

export const TaskList = Type.Object({ tasks: Type.Array(TaskView) });
