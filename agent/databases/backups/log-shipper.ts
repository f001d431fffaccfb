import {
  LogDiscarded,
  type ArchiveDriver,
  type LogMark,
  type LogState,
} from "#agent/databases/engines/archive-interface.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { LogBatch, LogPosition } from "#shared/model/log-archive.ts";
import { newBatchId } from "./log-store.ts";

/** How long a commit waits for its batch, unless that fills up sooner. */
const BATCH_INTERVAL_MS = 60_000;
/** How often a batch without files records that nothing was committed. */
const IDLE_INTERVAL_MS = 600_000;

export type NewBatch = Omit<LogBatch, "files" | "bytes" | "sha256" | "version" | "host" | "job">;
export interface Files {
  readonly directory: string;
  readonly files: readonly string[];
}

interface Deps {
  readonly driver: Pick<ArchiveDriver, "resumeLsnOf" | "mark" | "pack">;
  /** Stores a batch. `totalBytes` is that of the batches before it. */
  readonly save: (batch: NewBatch, files: Files, signal: AbortSignal) => Promise<LogBatch>;
  /** Called after each batch, as one call of `ship` can take many. */
  readonly onStored?: () => void;
}

interface Options {
  readonly backup: Pick<DatabaseBackup, "id" | "at">;
  /** The end of the log in the backup's own files. */
  readonly start: LogPosition;
  /** The last batch in the store. */
  readonly last: LogBatch | null;
}

/** Continues the log of one backup from one primary. */
export class LogShipper {
  readonly backup: string;
  /** Set once the log cannot be continued, because the primary has other data, or has discarded a part of its log. */
  ended: "unrelated" | "gap" | null = null;
  readonly #deps: Deps;
  readonly #options: Options;
  #last: LogBatch | null;
  /** A mark that the store has not reached. While the store fails, no more are made, as each wastes log space. */
  #mark: LogMark | null = null;
  /** The primary's `commits` at the last stored mark. */
  #commits: string | null = null;

  constructor(deps: Deps, options: Options) {
    this.backup = options.backup.id;
    this.#deps = deps;
    this.#options = options;
    this.#last = options.last;
  }

  /** The time up to which the store has every commit. */
  get untilMs(): number {
    return this.#last?.at ?? this.#options.backup.at;
  }

  /** Stores the batches that are due, or that are missing up to `neededMs`. `state` is from `stateMs` or later. */
  async ship(
    state: LogState,
    { stateMs, neededMs }: { readonly stateMs: number; readonly neededMs: number },
    signal: AbortSignal,
  ): Promise<void> {
    const fromLsn = this.resumeLsnOf(state.end);
    if (fromLsn === null) this.ended = "unrelated";
    if (fromLsn === null || this.ended !== null) return;
    const isIdle = state.commits === this.#commits;
    const isDue =
      this.#commits === null ||
      this.untilMs < neededMs ||
      Math.abs(stateMs - this.untilMs) >= (isIdle ? IDLE_INTERVAL_MS : BATCH_INTERVAL_MS);
    if (state.end.lsn - fromLsn >= state.batchBytes || (isDue && !isIdle))
      this.#mark ??= await this.#deps.driver.mark();
    if (this.#mark !== null) await this.#shipThrough(this.#mark, signal);
    else if (isDue && this.#last !== null)
      await this.#append({ ...this.#last, at: stateMs }, { directory: "", files: [] }, signal);
  }

  /** Returns the LSN from which the store lacks the primary's log, or null if that is unrelated. */
  resumeLsnOf(primary: LogPosition): number | null {
    const { start } = this.#options;
    return this.#deps.driver.resumeLsnOf(start, this.#last?.end ?? start, primary);
  }

  async #shipThrough(mark: LogMark, signal: AbortSignal): Promise<void> {
    try {
      for (let fromLsn; (fromLsn = this.resumeLsnOf(mark.end) ?? Infinity) < mark.end.lsn;) {
        await using spool = await this.#deps.driver.pack(fromLsn, mark, signal);
        const isLast = spool.end.lsn >= mark.end.lsn;
        const reached = isLast
          ? { at: mark.atMs, reachedLsn: mark.reachedLsn }
          : { at: this.untilMs, reachedLsn: fromLsn };
        await this.#append({ ...reached, end: spool.end }, spool, signal);
      }
      [this.#mark, this.#commits] = [null, mark.commits];
    } catch (error) {
      if (!(error instanceof LogDiscarded)) throw error;
      this.ended = "gap";
    }
  }

  async #append(
    { at, end, reachedLsn }: Pick<LogBatch, "at" | "end" | "reachedLsn">,
    files: Files,
    signal: AbortSignal,
  ): Promise<void> {
    const { id: previous = null, number: count = 0, totalBytes = 0 } = this.#last ?? {};
    const batch = { backup: this.backup, previous, at, end, reachedLsn, number: count + 1, totalBytes };
    this.#last = await this.#deps.save({ ...batch, id: newBatchId(batch) }, files, signal);
    this.#deps.onStored?.();
  }
}
