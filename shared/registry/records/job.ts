import { Type, type Static } from "typebox";

import type { Refusal } from "#shared/errors/kinds.ts";
import {
  JOB_LOG_CHARS_MAX,
  JOB_STEP_MS_MAX,
  JOBS_RUNNING_MAX,
  MEMBERS_MAX,
} from "#shared/registry/limits.ts";
import { Timestamp, Count, Id, Peer } from "./shared-field-schemas.ts";
import { Nullable } from "#shared/model/nullable.ts";

/** An error stored in a job; its details (`facts`) are not validated. */
const RefusalRecord = Type.Unsafe<Refusal>(
  Type.Object({ kind: Id, facts: Type.Record(Type.String(), Type.Unknown()) }),
);

const FINAL_STATUSES = ["success", "error", "canceled"] as const;

/**
 * `queued`: `JOBS_RUNNING_MAX` other jobs are running. `waiting`: blocked by dependencies or locks. `canceling`: hosts
 * are still running its tasks. `success`, `error` and `canceled` are final (Ganeti remote API).
 */
export const JobStatus = Type.Enum(["queued", "waiting", "running", "canceling", ...FINAL_STATUSES]);
export type JobStatus = Static<typeof JobStatus>;
export const JobEnd = Type.Enum([...FINAL_STATUSES]);
export type JobEnd = Static<typeof JobEnd>;

const Scalar = Type.Union([Type.String({ maxLength: 256 }), Type.Number(), Type.Boolean(), Type.Null()]);

/**
 * A registry condition that a job waits for: a record's field has a value listed in `in`, or the record is deleted. A
 * value listed in `never` fails the wait.
 */
export const Condition = Type.Object({
  /** The registry collection (see tables.ts) of the record that the job waits for. */
  topic: Type.String({ minLength: 1, maxLength: 64 }),
  id: Type.String({ maxLength: 256 }),
  is: Type.Union([
    Type.Object({ gone: Type.Literal(true) }),
    Type.Object({
      field: Type.String({ minLength: 1, maxLength: 64 }),
      in: Type.Array(Scalar, { minItems: 1, maxItems: 16 }),
      /** Set if deletion of the awaited record also satisfies the job's wait condition. */
      or_gone: Type.Optional(Type.Literal(true)),
      never: Type.Optional(Type.Array(Scalar, { maxItems: 16 })),
    }),
  ]),
});
export type Condition = Readonly<Static<typeof Condition>>;

const TimeoutMs = Type.Integer({ minimum: 1, maximum: JOB_STEP_MS_MAX });

/** Marks a step that is skipped unless an earlier step of its operation fails: see `abort` in shared/registry/reducers/job-step-execution.ts. */
const Rollback = {
  only: Type.Optional(Type.Enum(["rollback"])),
};

/** A job step whose registry commands are applied atomically. */
export const CommandsStep = Type.Object({
  do: Type.Literal("commands"),
  ...Rollback,
  commands: Type.Array(Type.Object({ type: Type.String({ maxLength: 64 }) }), { minItems: 1 }),
});
/** A job step that waits until all of its registry conditions hold. */
export const UntilStep = Type.Object({
  do: Type.Literal("until"),
  ...Rollback,
  conditions: Type.Array(Condition, { minItems: 1, maxItems: JOBS_RUNNING_MAX }),
  timeout_ms: TimeoutMs,
  /** Set if the waiting job step completes on timeout instead of failing. */
  lenient: Type.Optional(Type.Literal(true)),
});

export const PauseStep = Type.Object({ do: Type.Literal("pause"), ms: TimeoutMs });

/** A step that the leader expands into other steps when it is reached, based on the state at that time. */
export const PlanStep = Type.Object({
  do: Type.Literal("plan"),
  order: Type.Unknown(),
  timeout_ms: TimeoutMs,
});

/** A job step that sets its operation's result, overriding those of the other steps. */
export const ResultStep = Type.Object({ do: Type.Literal("answer"), result: Type.Unknown() });

/** A job step that fails its operation with an error detected before submission. */
export const FailStep = Type.Object({ do: Type.Literal("fail"), error: RefusalRecord });

const Task = { peer: Peer, params: Type.Record(Type.String(), Type.Unknown()) };
const Hosts = {
  do: Type.Literal("hosts"),
  ...Rollback,
  /** Name of the agent's handler that runs the job step's host tasks; see `TaskHandler`. */
  work: Type.String({ minLength: 1, maxLength: 64 }),
  timeout_ms: TimeoutMs,
  /** Best effort on any host: another host takes over from a failed one, and the job continues whatever the outcome. */
  lenient: Type.Optional(Type.Literal(true)),
};
/** A step that runs tasks on hosts in parallel, and fails if any task fails. */
export const HostsStep = Type.Object({
  ...Hosts,
  tasks: Type.Array(Type.Object(Task), { minItems: 1, maxItems: MEMBERS_MAX }),
});

/** A host's task result. A failure with a null error means that the task was canceled. */
export const TaskOutcome = Type.Union([
  Type.Object({ ok: Type.Literal(true), result: Type.Unknown() }),
  Type.Object({ ok: Type.Literal(false), error: Nullable(RefusalRecord) }),
]);
export type TaskOutcome = Readonly<Static<typeof TaskOutcome>>;

const RunningHostsStep = Type.Object({
  ...Hosts,
  tasks: Type.Array(Type.Object({ ...Task, outcome: Nullable(TaskOutcome) })),
});

const JobStep = Type.Union([
  CommandsStep,
  UntilStep,
  RunningHostsStep,
  PauseStep,
  PlanStep,
  ResultStep,
  FailStep,
]);
export type JobStep = Readonly<Static<typeof JobStep>>;
export type HostsStep = Readonly<Static<typeof RunningHostsStep>>;

/** A job's lock, exclusive unless `shared`. `object` is a key by convention, such as `instances/UUID`. */
export const Lock = Type.Object({
  object: Type.String({ minLength: 1, maxLength: 256 }),
  shared: Type.Optional(Type.Boolean()),
});

/** A job that must first finish with one of `statuses`; an empty list accepts any outcome. */
export const Dependency = Type.Object({ job: Count, statuses: Type.Array(JobEnd, { maxItems: 3 }) });

/** Who requested a job, and why. Each component that the request passes through adds an entry. */
export const Reason = Type.Object({
  source: Type.String({ maxLength: 256 }),
  text: Type.String({ maxLength: 1024 }),
  at: Timestamp,
});

export const JobOp = Type.Object({
  /** The job operation's name in its API dialect. */
  name: Type.String({ minLength: 1, maxLength: 128 }),
  /** The job operation's parameters as shown to clients, without secrets. */
  params: Type.Record(Type.String(), Type.Unknown()),
  status: JobStatus,
  /** The job operation's result: that of its last step that returned one. Null until it succeeds. */
  result: Type.Unknown(),
  /** Why the job operation has the status `error`; null if an earlier operation's failure was the cause. */
  error: Nullable(RefusalRecord),
  /** The job operation's remaining steps; the first is in progress. */
  steps: Type.Array(JobStep),
});
export type JobOp = Readonly<Static<typeof JobOp>>;

/** Kind of job phase: a wait before the start (dependencies, lock, run slot or filter), or a kind of step. */
const PhaseKind = Type.Enum([
  "jobs",
  "lock",
  "place",
  "filter",
  "commands",
  "until",
  "hosts",
  "pause",
  "plan",
  "node",
]);

/** One phase of a job's timeline, in milliseconds. Thousands are stored, so zero and false values are omitted. */
export const JobTime = Type.Object({
  do: PhaseKind,
  /** Start of the phase, relative to when the job was received. */
  from: Type.Optional(Count),
  ms: Type.Optional(Count),
  /** Set while the job phase is in progress; only on the timeline's last phase. */
  open: Type.Optional(Type.Literal(true)),
  /** Index of the job operation that this timeline phase belongs to. */
  op: Type.Optional(Count),
  /**
   * Subject of the phase, depending on `do`: a job ID, locked object, filter UUID, first command's type, awaited record
   * (TOPIC/ID), host work name or group node name.
   */
  on: Type.Optional(Type.String()),
  /** If the job waited for a lock, the job that was ahead of it. */
  behind: Type.Optional(Count),
  /** The record field whose change the job waited for; absent when waiting for the record's deletion. */
  field: Type.Optional(Type.String()),
  /** The host whose job task finished last or failed, and the number of hosts if more than one. */
  host: Type.Optional(Type.String()),
  hosts: Type.Optional(Count),
  /** For a group node, the host on which it was first placed. */
  former: Type.Optional(Type.String()),
  /** How long the job phase's host spent running its task. */
  ran: Type.Optional(Count),
  /** Why the job phase failed, unless its operation failed with the same error. */
  error: Type.Optional(RefusalRecord),
  /** Position among the job's log lines, for phases that took time. */
  serial: Type.Optional(Count),
});
export type JobTime = Readonly<Static<typeof JobTime>>;

/**
 * An asynchronous request, whose ID is returned immediately. Operations run in order; if one fails, later ones are
 * skipped and earlier ones are not undone. Registry-only work completes in the submitting log entry.
 */
export const Job = Type.Object({
  /** Job IDs increase cluster-wide, with gaps only after a recovery. */
  id: Count,
  status: JobStatus,
  /**
   * The submitting user and their uid (null if no login was needed). Their permission is rechecked before each of the
   * job's commands.
   */
  by: Id,
  uid: Nullable(Count),
  ops: Type.Array(JobOp),
  /** The job's priority, from -20 (most urgent) to 19. */
  priority: Type.Integer(),
  /** The job that started this one, and whose cancellation cancels it. */
  parent: Type.Optional(Count),
  depends: Type.Array(Dependency),
  locks: Type.Array(Lock),
  reason: Type.Array(Reason),
  /** Whether the job runs only its checks, writing nothing but its own record and contacting no host. */
  dryRun: Type.Boolean(),
  /** The most recent log lines. Serials increase across the job; `op` is the index of the line's operation. */
  log: Type.Array(
    Type.Object({
      serial: Count,
      op: Count,
      at: Timestamp,
      text: Type.String({ maxLength: JOB_LOG_CHARS_MAX }),
    }),
  ),
  /** How many serial numbers the job's log has assigned so far. */
  logged: Count,
  /** Counts the steps that waited for hosts or a condition. With the job ID, it identifies the current wait. */
  turn: Count,
  /** Whether the job's first remaining step is currently waiting. */
  waits: Type.Boolean(),
  receivedAt: Timestamp,
  startedAt: Nullable(Timestamp),
  endedAt: Nullable(Timestamp),
  /** The job's timeline. Absent for jobs that 0.2.0 stored. */
  times: Type.Optional(Type.Array(JobTime)),
  /** Approximate serialized size of this job record, in characters. */
  size: Count,
});
export type Job = Readonly<Static<typeof Job>>;

/** A part of a long job. The leader moves its steps into the job when the previous stage has finished. */
export const Stage = Type.Object({
  /** The lines that the stage adds to the job's log. */
  text: Type.String({ maxLength: JOB_LOG_CHARS_MAX }),
  /** Validated when they enter the job. */
  steps: Type.Array(Type.Unknown()),
});
export type Stage = Readonly<Static<typeof Stage>>;

/** The stages of an unfinished job. They are not in the job's record, which every step rewrites. */
export const JobStages = Type.Object({ job: Id, stages: Type.Array(Stage) });

export function hasEnded({ status }: Pick<Job, "status">): boolean {
  return status === "success" || status === "error" || status === "canceled";
}
