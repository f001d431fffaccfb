import type { History } from "#shared/databases/engines/postgres/timelines.ts";

/** The directory in which each kind of work leaves its result. The agent may read, move and delete it. */
export const ARCHIVE_DIRECTORIES = {
  pack: "archive-wal",
  backUp: "archive-base",
  recover: "recovered",
} as const;
/** The pgBackRest repository that the agent provides for a recovery. */
export const RECOVERY_REPOSITORY = "muster-repository";
/** The reply's `error` if a segment to pack is no longer in `pg_wal`. It serves as a code, so its text never changes. */
export const WAL_DISCARDED = "PostgreSQL has discarded WAL before it was archived";

/** Work that runs beside the server. The guard responds when it has ended. */
export type ArchiveWork =
  /** Makes a pgBackRest repository with files of `pg_wal`. */
  | { readonly type: "pack"; readonly port: number; readonly names: readonly string[] }
  /** Makes a pgBackRest repository with a full backup, and the WAL from an LSN to the backup's end. */
  | { readonly type: "backUp"; readonly port: number; readonly history: History; readonly fromLsn: number }
  /** Makes a data directory that was shut down cleanly, on a timeline that begins where the replay has stopped. */
  | {
      readonly type: "recover";
      readonly major: number;
      readonly history: History;
      readonly stop: { readonly atMs: number } | { readonly reachedLsn: number };
    }
  /** Ends the work of a kind, and deletes its result. */
  | { readonly type: "discard"; readonly kind: keyof typeof ARCHIVE_DIRECTORIES };
