import { Type } from "typebox";

import {
  AnyObject,
  described,
  each,
  Integer,
  object,
  orNull,
  Text,
  Texts,
  type Documented,
} from "#agent/api/openapi/operation.ts";
import { REMOTE_IMPORT_LOG_PREFIX } from "#shared/instances/cross-cluster-moves.ts";
import { maskedOperation } from "#shared/registry/queries/masked-operations.ts";
import { timingLogLines } from "#shared/jobs/timeline.ts";
import type { Job, JobOp } from "#shared/registry/records/job.ts";

import { toJobError } from "./job-errors.ts";

type Registry = Parameters<typeof timingLogLines>[0];

/** A Ganeti timestamp: `[seconds, microseconds]`. */
type Timestamp = readonly [number, number];

/** A job log entry: a message, or connection details for a tool that moves an instance between clusters. */
type LogEntry = readonly [
  serial: number,
  at: Timestamp,
  ...(readonly ["message", string] | readonly ["remote-import", unknown]),
];

/** The parameter that names each opcode's target. Unlisted opcodes have none. */
const TARGETS: Readonly<Record<string, string>> = {
  OP_GROUP_ADD: "group_name",
  OP_GROUP_REMOVE: "group_name",
  OP_GROUP_SET_PARAMS: "group_name",
  OP_GROUP_ASSIGN_NODES: "group_name",
  OP_NETWORK_ADD: "network_name",
  OP_NETWORK_REMOVE: "network_name",
  OP_NETWORK_SET_PARAMS: "network_name",
  OP_NETWORK_CONNECT: "network_name",
  OP_NETWORK_DISCONNECT: "network_name",
  OP_INSTANCE_CREATE: "instance_name",
  OP_INSTANCE_REMOVE: "instance_name",
  OP_INSTANCE_STARTUP: "instance_name",
  OP_INSTANCE_SHUTDOWN: "instance_name",
  OP_INSTANCE_REBOOT: "instance_name",
  OP_INSTANCE_REINSTALL: "instance_name",
  OP_INSTANCE_SET_PARAMS: "instance_name",
  OP_INSTANCE_GROW_DISK: "instance_name",
  OP_INSTANCE_ACTIVATE_DISKS: "instance_name",
  OP_INSTANCE_DEACTIVATE_DISKS: "instance_name",
  OP_INSTANCE_RECREATE_DISKS: "instance_name",
  OP_INSTANCE_REPLACE_DISKS: "instance_name",
  OP_INSTANCE_MIGRATE: "instance_name",
  OP_INSTANCE_FAILOVER: "instance_name",
  OP_BACKUP_PREPARE: "instance_name",
  OP_BACKUP_EXPORT: "instance_name",
  OP_NODE_REMOVE: "node_name",
  OP_NODE_MODIFY_STORAGE: "node_name",
  OP_REPAIR_NODE_STORAGE: "node_name",
  OP_NODE_SET_PARAMS: "node_name",
  OP_NODE_EVACUATE: "node_name",
  OP_NODE_MIGRATE: "node_name",
  OP_NODE_POWERCYCLE: "node_name",
};

const TimePair = described(Type.Tuple([Integer, Integer]), "Seconds since the epoch, and microseconds.");
const StatusName = Type.Enum(["queued", "waiting", "running", "canceling", "success", "error", "canceled"]);
export const LogEntries = described(
  Type.Array(Type.Tuple([Integer, TimePair, Text, Type.Unknown()])),
  "Log entries, each with a serial number, time, kind and message.",
);

export const JobView = object(
  {
    id: Integer,
    status: StatusName,
    summary: Texts,
    ops: described(Type.Array(AnyObject), "The job's opcodes, each with `OP_ID` and its parameters."),
    opstatus: Texts,
    received_ts: TimePair,
    ...each("start_ts end_ts", orNull(TimePair)),
  },
  {
    opresult: described(
      Type.Array(Type.Unknown()),
      "The result of each opcode, or `[class, [message, kind]]` if it failed. Omitted from lists.",
    ),
    oplog: Type.Array(LogEntries),
  },
);

/** Formats a job for lists. Jobs submitted through other APIs keep their own operation names. */
export function toJob(job: Job) {
  return {
    id: job.id,
    ops: job.ops.map((op, index) => toOpcode(job, op, index)),
    status: job.status,
    summary: job.ops.map(summaryOf),
    opstatus: job.ops.map(({ status }) => status),
    received_ts: toTimestamp(job.receivedAt),
    start_ts: job.startedAt === null ? null : toTimestamp(job.startedAt),
    end_ts: job.endedAt === null ? null : toTimestamp(job.endedAt),
  } satisfies Documented<typeof JobView>;
}

export function toFullJob(state: Registry, job: Job) {
  return {
    ...toJob(job),
    oplog: job.ops.map((_op, index) => logOf(state, job, (line) => line.op === index)),
    opresult: job.ops.map((op) => resultOf(job, maskedOperation(op))),
  };
}

export function logOf(
  state: Registry,
  job: Job,
  include: (line: Job["log"][number]) => boolean,
): readonly LogEntry[] {
  return [...job.log, ...timingLogLines(state, job)]
    .filter(include)
    .sort((a, b) => a.serial - b.serial)
    .map(({ serial, at, text }) => [serial, toTimestamp(at), ...logPayloadOf(text)]);
}

function logPayloadOf(text: string): readonly ["message", string] | readonly ["remote-import", unknown] {
  if (!text.startsWith(REMOTE_IMPORT_LOG_PREFIX)) return ["message", text];
  return ["remote-import", JSON.parse(text.slice(REMOTE_IMPORT_LOG_PREFIX.length))];
}

function toOpcode({ id, dryRun, priority, depends, reason, receivedAt }: Job, op: JobOp, index: number) {
  const { comment = null, ...params } = maskedOperation(op).params;
  const own = { source: `gnt:opcode:${shortNameOf(op).toLowerCase()}`, text: `job=${id};index=${index}` };
  return {
    dry_run: dryRun,
    debug_level: 0,
    priority,
    depends: depends.length === 0 ? null : depends.map(({ job, statuses }) => [job, statuses]),
    comment,
    reason: [...reason, { ...own, at: receivedAt }].map(({ source, text, at }) => [
      source,
      text,
      at * 1_000_000,
    ]),
    OP_ID: op.name,
    ...params,
  };
}

/** Returns the summary of a job operation, such as `GROUP_ADD(g2)`. */
function summaryOf(op: JobOp): string {
  const target = op.params[TARGETS[op.name] ?? ""];
  return typeof target === "string" ? `${shortNameOf(op)}(${target})` : shortNameOf(op);
}

function shortNameOf({ name }: JobOp): string {
  return name.replace(/^OP_/, "");
}

function resultOf({ dryRun }: Job, { name, status, error, result }: JobOp): unknown {
  if (status === "canceled") return "Job canceled by request";
  if (error !== null) return toJobError(error, name);
  if (status === "error") return ["OpExecError", ["Preceding opcode failed"]];
  // Only instance creation has a dry-run result: the chosen node.
  if (dryRun && name !== "OP_INSTANCE_CREATE") return null;
  if (name === "OP_NODE_QUERY_STORAGE") return flattenStorageUnits(result);
  // Only one host ran the task, so unwrap its result.
  if (name === "OP_BACKUP_PREPARE" && Array.isArray(result)) return (result as readonly unknown[])[0];
  return name === "OP_NODE_SET_PARAMS" ? formatRoleChanges(result) : result;
}

/** Converts a role change result to `[["master_candidate", "False"]]`, unless it is already in that form. */
function formatRoleChanges(result: unknown): unknown {
  const [first] = Array.isArray(result) ? (result as readonly unknown[]) : [];
  if (Array.isArray(first)) return result;
  if (typeof first !== "object" || first === null || !("changed" in first)) return [];
  return String(first.changed)
    .split(",")
    .filter((change) => change !== "")
    .map((change) => change.split("="));
}

/** Flattens storage unit rows, which a host reports in batches. */
function flattenStorageUnits(result: unknown): unknown {
  if (!Array.isArray(result)) return result;
  return (result as readonly unknown[]).flatMap((part) =>
    typeof part === "object" && part !== null && "units" in part ? part.units : [part],
  );
}

function toTimestamp(atMs: number): Timestamp {
  return [Math.floor(atMs / 1000), (atMs % 1000) * 1000];
}
