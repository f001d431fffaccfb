import type { LogPosition } from "#shared/model/log-archive.ts";

/** The primary has discarded a part of its log that was not archived. */
export class LogDiscarded extends Error {}

/** Files for the backup store, in a private directory of the agent's. Disposal deletes it. */
export interface Spool extends AsyncDisposable {
  readonly directory: string;
  readonly files: readonly string[];
  /** The end of the log in the files. */
  readonly end: LogPosition;
}

/** The state of a primary's log. */
export interface LogState {
  readonly end: LogPosition;
  /** Changes whenever a transaction ends. */
  readonly commits: string;
  /** The most log that one batch has. */
  readonly batchBytes: number;
}

/** A log that can be packed up to its `end`. It has every commit up to `atMs`, and a later one. */
export interface LogMark extends LogState {
  readonly atMs: number;
  /** An LSN that a complete replay reaches. */
  readonly reachedLsn: number;
}

/** The part of its log that a primary must keep for the archive. With `unknown`, it keeps what it has kept so far. */
export type LogNeed = "nothing" | "unknown" | { readonly timeline: number; readonly lsn: number };

export interface Replay {
  /** A private directory with the files of a backup and its batches. The recovered data takes their place. */
  readonly directory: string;
  readonly engineVersion: string;
  readonly end: LogPosition;
  /** Where to stop: after the last commit up to a time, or at the end, which must be beyond an LSN. */
  readonly stop: { readonly atMs: number } | { readonly reachedLsn: number };
}

/** The backups of an engine without the trait `hasDumps`. See shared/model/log-archive.ts. */
export interface ArchiveDriver {
  /** Returns null unless the replica is the primary. */
  inspect(): Promise<LogState | null>;
  /** Returns the LSN from which the primary continues a backup's archive, or null if it cannot. */
  resumeLsnOf(backup: LogPosition, archived: LogPosition, primary: LogPosition): number | null;
  /** Has the primary, and the replicas that may succeed it, keep a part of the log as far as their disks allow. */
  retain(need: LogNeed): void;
  mark(): Promise<LogMark>;
  /** Packs one batch of the log from an LSN toward a mark. Rejects with `LogDiscarded`. */
  pack(fromLsn: number, mark: LogMark, signal: AbortSignal): Promise<Spool>;
  /** Copies the primary's data, with the log that makes the copy consistent. */
  backUp(signal: AbortSignal): Promise<Spool>;
  /** Leaves the replica's own data and server alone. */
  recover(replay: Replay, signal: AbortSignal): Promise<void>;
}
