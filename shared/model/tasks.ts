import { Type } from "typebox";

import { RUN_STATUSES } from "#shared/lib/run-status.ts";

/** Leaves room for the suffix of a run's instance. */
export const TASK_NAME_CHARS_MAX = 63;
export const TaskName = Type.String({ pattern: `^[\\w-][\\w.-]{0,${TASK_NAME_CHARS_MAX - 1}}$` });

export const TASKS_MAX = 512;
/** How many runs of each task the registry keeps. Their hosts keep their output. */
export const RUNS_KEPT = 10;
/** Limit on the commands that run in one scaling group at a time, and on those that the registry keeps after their end. */
export const COMMAND_RUNS_MAX = 16;

export const TASK_TIMEOUT_S_DEFAULT = 3600;
export const TASK_TIMEOUT_S_MAX = 7 * 86_400;
/** The time limit of a command that runs in a scaling group. */
export const COMMAND_TIMEOUT_S = 86_400;
export const TIME_ZONE_DEFAULT = "UTC";

export const RunStatus = Type.Enum([...RUN_STATUSES]);
