import { Type, type Static } from "typebox";

import type { Refusal } from "#shared/errors/kinds.ts";
import {
  JOB_LOG_CHARS_MAX,
  JOB_STEP_MS_MAX,
  JOBS_RUNNING_MAX,
  MEMBERS_MAX,
} from "#shared/registry/limits.ts";
import { At, Count, Id, Peer } from "#shared/registry/records/fields.ts";
import { valuesSince } from "#shared/registry/reducers/later-values.ts";

/** A refusal is data here: its facts are not looked into. */
const RefusalRecord = Type.Unsafe<Refusal>(
  Type.Object({ kind: Id, facts: Type.Record(Type.String(), Type.Unknown()) }),
);

const ENDS = ["success", "error", "canceled"] as const;

/**
 * `queued`: JOBS_RUNNING_MAX others run. `waiting`: for other jobs or for locks. `canceling`: hosts are still at work on it.
 * The last three are final (Ganeti remote API).
 */
export const JobStatus = Type.Enum(["queued", "waiting", "running", "canceling", ...ENDS]);
export type JobStatus = Static<typeof JobStatus>;
export const JobEnd = Type.Enum([...ENDS]);
export type JobEnd = Static<typeof JobEnd>;

const Scalar = Type.Union([Type.String({ maxLength: 256 }), Type.Number(), Type.Boolean(), Type.Null()]);

/**
 * Something that is to come about in the registry: a field of a record has one of these values, or the record is gone. With one of the values
 * `never` it is given up.
 */
export const Condition = Type.Object({
  /** One of the collections in tables.ts. */
  topic: Type.String({ minLength: 1, maxLength: 64 }),
  id: Type.String({ maxLength: 256 }),
  is: Type.Union([
    Type.Object({ gone: Type.Literal(true) }),
    Type.Object({
      field: Type.String({ minLength: 1, maxLength: 64 }),
      in: Type.Array(Scalar, { minItems: 1, maxItems: 16 }),
      /** It is also enough that the record is gone. */
      or_gone: Type.Optional(Type.Literal(true)),
      never: Type.Optional(Type.Array(Scalar, { maxItems: 16 })),
    }),
  ]),
});
export type Condition = Readonly<Static<typeof Condition>>;

const TimeoutMs = Type.Integer({ minimum: 1, maximum: JOB_STEP_MS_MAX });

/** The level since which an operation can have rollback steps. */
export const ROLLBACK_SINCE = 4;
/** Marks a step that is skipped unless an earlier step of its operation fails: see `abort` in reducers/job-run.ts. */
const Rollback = { only: Type.Optional(valuesSince({ rollback: ROLLBACK_SINCE }, Type.Enum(["rollback"]))) };

/** Commands that take effect together or not at all. */
export const CommandsStep = Type.Object({
  do: Type.Literal("commands"),
  ...Rollback,
  commands: Type.Array(Type.Object({ type: Type.String({ maxLength: 64 }) }), { minItems: 1 }),
});
/** The step ends when all of its conditions hold. */
export const UntilStep = Type.Object({
  do: Type.Literal("until"),
  ...Rollback,
  conditions: Type.Array(Condition, { minItems: 1, maxItems: JOBS_RUNNING_MAX }),
  timeout_ms: TimeoutMs,
  /** It also ends when its time is up, instead of failing. */
  lenient: Type.Optional(Type.Literal(true)),
});

/** Nothing is done for so long. */
export const PauseStep = Type.Object({ do: Type.Literal("pause"), ms: TimeoutMs });

/** What is to be done depends on how things are when its turn comes: the leader then puts other steps in its place. */
export const PlanStep = Type.Object({
  do: Type.Literal("plan"),
  order: Type.Unknown(),
  timeout_ms: TimeoutMs,
});

/** What the operation results in, whatever its other steps have answered. */
export const AnswerStep = Type.Object({ do: Type.Literal("answer"), result: Type.Unknown() });

/** The operation fails with what was found out before it was submitted. */
export const FailStep = Type.Object({ do: Type.Literal("fail"), error: RefusalRecord });

const Task = { peer: Peer, params: Type.Record(Type.String(), Type.Unknown()) };
const Hosts = {
  do: Type.Literal("hosts"),
  ...Rollback,
  /** Which part of the hosts' agents carries it out: see HostWork. */
  work: Type.String({ minLength: 1, maxLength: 64 }),
  timeout_ms: TimeoutMs,
  /** Any host may do it: another one takes over from one that fails, and the job goes on whatever comes of it. */
  lenient: Type.Optional(Type.Literal(true)),
};
/** Each host makes true what its task describes, all at once. The step fails if one of them does. */
export const HostsStep = Type.Object({
  ...Hosts,
  tasks: Type.Array(Type.Object(Task), { minItems: 1, maxItems: MEMBERS_MAX }),
});

/** What a host says when it is done; without an error it was told to stop, and did. */
export const TaskOutcome = Type.Union([
  Type.Object({ ok: Type.Literal(true), result: Type.Unknown() }),
  Type.Object({ ok: Type.Literal(false), error: Type.Union([RefusalRecord, Type.Null()]) }),
]);
export type TaskOutcome = Readonly<Static<typeof TaskOutcome>>;

const HostsUnderWay = Type.Object({
  ...Hosts,
  tasks: Type.Array(Type.Object({ ...Task, outcome: Type.Union([TaskOutcome, Type.Null()]) })),
});

/** What is left to be done of an operation. */
const JobStep = Type.Union([
  CommandsStep,
  UntilStep,
  HostsUnderWay,
  PauseStep,
  PlanStep,
  AnswerStep,
  FailStep,
]);
export type JobStep = Readonly<Static<typeof JobStep>>;
export type HostsStep = Readonly<Static<typeof HostsUnderWay>>;

/** An exclusive lock, unless it is shared; `object` is whatever all who change the same thing call it, such as `instances/UUID`. */
export const Lock = Type.Object({
  object: Type.String({ minLength: 1, maxLength: 256 }),
  shared: Type.Optional(Type.Boolean()),
});

/** A job that must have ended like this; however, when no status is named. */
export const Dependency = Type.Object({ job: Count, statuses: Type.Array(JobEnd, { maxItems: 3 }) });

/** Who or what asked for the job, and why: each part that the request came through adds one. */
export const Reason = Type.Object({
  source: Type.String({ maxLength: 256 }),
  text: Type.String({ maxLength: 1024 }),
  at: At,
});

export const JobOp = Type.Object({
  /** As its dialect calls it. */
  name: Type.String({ minLength: 1, maxLength: 128 }),
  /** What callers are shown of its parameters; nothing secret. */
  params: Type.Record(Type.String(), Type.Unknown()),
  status: JobStatus,
  /** Of its last step that answered something, once it has succeeded; null before. */
  result: Type.Unknown(),
  /** Set with the status `error`; null there when an operation before it has failed. */
  error: Type.Union([RefusalRecord, Type.Null()]),
  /** Those that are not done yet; the first one is under way. */
  steps: Type.Array(JobStep),
});
export type JobOp = Readonly<Static<typeof JobOp>>;

/** What a job waits for before it begins: jobs it depends on, locks, one of the places for jobs at work, or a filter. Then the kinds of steps. */
const Cause = Type.Enum([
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

/**
 * What a part of a job's time went into. Thousands of these are kept, so what is 0 or not so is left out. Milliseconds.
 */
export const JobTime = Type.Object({
  do: Cause,
  /** Since the job was received. */
  from: Type.Optional(Count),
  ms: Type.Optional(Count),
  /** It goes on; always the last one. */
  open: Type.Optional(Type.Literal(true)),
  /** The place of its operation. */
  op: Type.Optional(Count),
  /**
   * By `do`: a job's number; a locked object; a filter's uuid; the type of the first command; the record that has to change, as TOPIC/ID; the work of hosts; the name
   * of an elastic cluster's node.
   */
  on: Type.Optional(Type.String()),
  /** Of a lock: the job that came first. */
  behind: Type.Optional(Count),
  /** The field that has to change; left out: the record has to go. */
  field: Type.Optional(Type.String()),
  /** Name of the host that answered last, or has failed; and how many were asked when it was not the only one. */
  host: Type.Optional(Type.String()),
  hosts: Type.Optional(Count),
  /** Of a node: the host that it was to be on first. */
  former: Type.Optional(Type.String()),
  /** For how long that host was at work on it. */
  ran: Type.Optional(Count),
  /** Why it failed, unless its operation failed by it. */
  error: Type.Optional(RefusalRecord),
  /** What took time has its place among the lines of the log. */
  serial: Type.Optional(Count),
});
export type JobTime = Readonly<Static<typeof JobTime>>;

/**
 * Work that is answered with a number at once. Its operations are done one after the other; when one fails, those after it are not begun and those
 * before it stay done. What only changes the registry is done in the log entry that submits it.
 */
export const Job = Type.Object({
  /** Ascending in the whole cluster, without gaps but for a recovery. */
  id: Count,
  status: JobStatus,
  /** Who asked for it, and their uid; null when they need no login. Before each of its commands they must still be an administrator. */
  by: Id,
  uid: Type.Union([Count, Type.Null()]),
  ops: Type.Array(JobOp),
  /** From -20, the most urgent, to 19. */
  priority: Type.Integer(),
  depends: Type.Array(Dependency),
  locks: Type.Array(Lock),
  reason: Type.Array(Reason),
  /** Only the checks are made: nothing but this record is written, no host is asked. */
  dryRun: Type.Boolean(),
  /** The newest lines. Serials rise over the whole job; `op` is the place of the operation that it is about. */
  log: Type.Array(
    Type.Object({
      serial: Count,
      op: Count,
      at: At,
      text: Type.String({ maxLength: JOB_LOG_CHARS_MAX }),
    }),
  ),
  /** Serials that were ever given. */
  logged: Count,
  /** Steps that had to wait for hosts or a condition, the present one included; with the id, this names it. */
  turn: Count,
  /** Whether the first step that is left is waiting now. */
  waits: Type.Boolean(),
  receivedAt: At,
  startedAt: Type.Union([At, Type.Null()]),
  endedAt: Type.Union([At, Type.Null()]),
  /** What its time went into, in this order. Left out: it was submitted before level 3. */
  times: Type.Optional(Type.Array(JobTime)),
  /** Of this record as text, about. Characters. */
  size: Count,
});
export type Job = Readonly<Static<typeof Job>>;

export function hasEnded({ status }: Pick<Job, "status">): boolean {
  return status === "success" || status === "error" || status === "canceled";
}
