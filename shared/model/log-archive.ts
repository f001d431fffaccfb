import { Type, type Static } from "typebox";

import { Nullable } from "./nullable.ts";
import { StoredBackup } from "./stored-backups.ts";

// An engine without the trait `hasDumps` has a continuous archive. Each of its backups is complete by itself, and is
// followed by batches of the write-ahead log. They are stored under the backup's id, and so share its owner and expiry.

const Count = Type.Integer({ minimum: 0 });
const { id: Id } = StoredBackup.properties;

/** A place in a database's write-ahead log. */
export const LogPosition = Type.Object({
  /** Identifies the empty database that the data descends from. */
  systemId: Type.String({ maxLength: 64 }),
  history: Type.Object({
    timeline: Count,
    ancestors: Type.Immutable(Type.Array(Type.Object({ timeline: Count, endLsn: Count }))),
  }),
  lsn: Count,
});
export type LogPosition = Readonly<Static<typeof LogPosition>>;

/** What a backup's manifest says about the log that can follow it. */
export const LogStart = Type.Object({
  /** The end of the log that is among the backup's own files. */
  end: LogPosition,
  /** The index of the restore that the data derives from, or 0. The log after a restore needs a backup of its own. */
  generation: Count,
  /** The size of the restored files. */
  dataBytes: Count,
});

/** The manifest of a batch. With those before it, it has every commit up to its `at`. One without files only says so. */
export const LogBatch = Type.Object({
  ...StoredBackup.properties,
  backup: Id,
  previous: Nullable(Id),
  end: LogPosition,
  /** An LSN that a complete replay of the batch reaches. */
  reachedLsn: Count,
  /** The count and the size of the batches up to this one. */
  number: Count,
  totalBytes: Count,
});
export type LogBatch = Readonly<Static<typeof LogBatch>>;

/** What a listing finds out about the log that follows a backup. `head` is the id of its last batch. */
export const LogSpan = Type.Object({ head: Id, untilMs: Type.Integer() });

/** How far a restore replays the log: up to `atMs`, or else to the end of the batch `head`. */
export const LogTarget = Type.Object({ head: Id, atMs: Type.Optional(Type.Integer()) });
export type LogTarget = Readonly<Static<typeof LogTarget>>;
