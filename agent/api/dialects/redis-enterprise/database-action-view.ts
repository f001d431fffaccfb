import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { AppError } from "#shared/errors/app-error.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import { hasEnded, type Job } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import { BdbSettings } from "./database-response-schemas.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";

// Presents database jobs as Redis Enterprise actions.

export const ActionView = Type.Object({
  /** The id of the job. */
  action_uid: Type.String(),
  name: Type.Enum(["SMCreateBDB", "SMUpdateBDB", "SMDeleteBDB", "SMImportBDB", "SMExportBDB"]),
  status: Type.Enum(["running", "completed", "failed"]),
  /** The action's progress as a percentage, in a string. */
  progress: Type.String(),
  /** The action's database, as `bdb:UID`; omitted once its uid is no longer known. */
  object_name: Type.Optional(Type.String()),
  start_time: Type.String(),
  end_time: Type.Optional(Type.String()),
  error: Type.Optional(Type.String()),
});

const NAMES: Readonly<Record<string, Action["name"]>> = {
  CREATE_DATABASE: "SMCreateBDB",
  DELETE_DATABASE: "SMDeleteBDB",
  IMPORT_DATABASE: "SMImportBDB",
  EXPORT_DATABASE: "SMExportBDB",
};

/** A running or finished job on a replica set. */
export interface Action {
  readonly job: Job;
  readonly name: Static<typeof ActionView>["name"];
  /** Replica set UUID. */
  readonly replicaset: string;
  /** The requested database settings, if the job was submitted through this API. */
  readonly desired: BdbSettings | null;
}

/** Converts a job to a Redis Enterprise action; null if it is not a database job. */
function actionOf(job: Job): Action | null {
  const [op] = job.ops;
  const replicaset = op?.params["replicaset"];
  if (op === undefined || !op.name.endsWith("_DATABASE") || typeof replicaset !== "string") return null;
  const desired = op.params["database"];
  return {
    job,
    name: NAMES[op.name] ?? "SMUpdateBDB",
    replicaset,
    desired: Value.Check(BdbSettings, desired) ? desired : null,
  };
}

export function listActions({ jobs }: Pick<RegistryState, "jobs">): readonly Action[] {
  return [...jobs.values()].flatMap((job) => actionOf(job) ?? []).toSorted((a, b) => a.job.id - b.job.id);
}

export function toAction(
  registry: Readonly<RegistryState>,
  { job, name, replicaset, desired }: Action,
): Static<typeof ActionView> {
  const { id, status, ops, turn, receivedAt, endedAt } = job;
  const left = ops.reduce((sum, { steps }) => sum + steps.length, 0);
  const done = Math.max(0, turn - 1);
  const uid = databaseOf(registry, replicaset)?.uid ?? desired?.uid;
  const error = ops.find((op) => op.error !== null)?.error ?? null;
  const progress = status === "success" ? 100 : Math.floor((100 * done) / Math.max(1, done + left));
  return {
    action_uid: String(id),
    name,
    status: !hasEnded(job) ? "running" : status === "success" ? "completed" : "failed",
    progress: String(progress),
    ...(uid === undefined ? {} : { object_name: `bdb:${uid}` }),
    start_time: isoSeconds(epochMs(receivedAt)),
    ...(endedAt === null ? {} : { end_time: isoSeconds(epochMs(endedAt)) }),
    ...(error === null ? {} : { error: AppError.of(error).message }),
  };
}
