import {
  BACKUP_TASK,
  EXPORT_TASK,
  RESTORE_TASK,
} from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { HOST_TASK, JOIN_TASK } from "#shared/databases/plans/provisioning-tasks.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { ErrorKind } from "#shared/errors/kinds.ts";
import { RESTORE_TASK as RESTORE_DISKS_TASK, SNAPSHOT_TASK } from "#shared/instances/backup-plans.ts";
import { IMPORT_TASK } from "#shared/instances/operation-plans.ts";
import { RESTORE_VOLUME_TASK } from "#shared/instances/volumes/backup-plans.ts";

// Which errors of a task pass by themselves. The task then runs again, as it would after its agent's restart.

/** How long a task keeps trying after an error that may also be permanent. That allows for an agent's restart. */
const PEER_RETRY_MS_MAX = 120_000;

/** Every task outlasts these until its step's deadline. It could not report a failure meanwhile anyway. */
const OF_THE_REGISTRY: Partial<Record<ErrorKind, string>> = {
  quorum_lost: "The cluster had no leader",
  outcome_unknown: "The cluster did not confirm a change in time",
  index_not_reached: "This host was behind the cluster",
};
const OF_A_PEER: Partial<Record<ErrorKind, string>> = {
  peer_unreachable: "Another host could not be reached",
  peer_timeout: "Another host did not respond in time",
  overloaded: "A host was overloaded",
  logins_unavailable: "This host lacked the key of the passwords",
};
/** Restores, backups and creations. Other tasks, such as a migration, hold a lock that the remedy for a lost host needs. */
const WAITS_FOR_PEERS: ReadonlySet<string> = new Set([
  HOST_TASK,
  JOIN_TASK,
  BACKUP_TASK,
  RESTORE_TASK,
  EXPORT_TASK,
  SNAPSHOT_TASK,
  RESTORE_DISKS_TASK,
  RESTORE_VOLUME_TASK,
  IMPORT_TASK,
]);

interface TransientError {
  /** What happened, for the job's log. */
  readonly text: string;
  /** For how long the task is tried again if the error persists. */
  readonly retryMsMax: number;
}

/** Returns null if an error of the task `work` is final. */
export function asTransient(work: string, error: unknown): TransientError | null {
  if (!(error instanceof AppError)) return null;
  const kind: ErrorKind = error.kind;
  const [own, foreign] = [OF_THE_REGISTRY[kind], OF_A_PEER[kind]];
  if (own !== undefined) return { text: own, retryMsMax: Infinity };
  return foreign !== undefined && WAITS_FOR_PEERS.has(work)
    ? { text: foreign, retryMsMax: PEER_RETRY_MS_MAX }
    : null;
}
