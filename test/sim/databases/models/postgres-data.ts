import type { Login } from "#agent/databases/engines/engine-interface.ts";
import type { GuardState } from "#agent/databases/engines/postgres/guard/messages.ts";
import {
  historyWithin,
  INITIAL_TIMELINE,
  isPlaceholder,
  type History,
} from "#shared/databases/engines/postgres/timelines.ts";
import type { Prng } from "#shared/lib/prng.ts";
import { LogFile } from "./disk.ts";
import type { Write } from "./engine-model.ts";

/** The size of a WAL record without a client's write, such as a checkpoint. */
const RECORD_BYTES = 120;

export interface WalRecord {
  readonly bytes: number;
  readonly timeline: number;
  readonly endLsn: number;
  readonly write?: Write;
  /** The application's login from this record on. */
  readonly login?: Login | null;
}

/** A data directory. The records stand for both the tables and the WAL, of which only those after `oldestLsn` are left. */
export class DataDirectory extends LogFile<WalRecord> {
  readonly systemId: string;
  /** How many of the newest records a checkpoint keeps as WAL. */
  readonly keptRecords: number;
  readonly historyFiles = new Map<number, History>();
  /** The newest timeline that has a WAL segment. */
  timeline = INITIAL_TIMELINE;
  oldestLsn = 0;
  /** Recovery must get this far, on this timeline, before the server accepts connections. */
  minRecovery = { timeline: INITIAL_TIMELINE, lsn: 0 };
  wasShutDown = true;
  /** Whether a page has failed its checksum. */
  isDamaged = false;
  /** How many records are on disk. */
  flushed: number;
  writes: Write[];

  constructor(origin: Pick<DataDirectory, "systemId" | "keptRecords">, records: readonly WalRecord[]) {
    super(records);
    this.systemId = origin.systemId;
    this.keptRecords = origin.keptRecords;
    this.flushed = records.length;
    this.writes = writesIn(records);
  }

  get endLsn(): number {
    return this.lsnAfter(this.entries.length);
  }

  get history(): History {
    return this.historyOf(this.timeline);
  }

  /** What the guard reads from `pg_wal`. */
  get timelines(): NonNullable<GuardState["wal"]> {
    let target = this.timeline;
    for (const file of this.historyFiles.values())
      if (!isPlaceholder(file)) target = Math.max(target, file.timeline);
    return { history: this.history, target };
  }

  lsnAfter(records: number): number {
    return this.entries[records - 1]?.endLsn ?? 0;
  }

  historyOf(timeline: number): History {
    return this.historyFiles.get(timeline) ?? { timeline, ancestors: [] };
  }

  /** PostgreSQL's `findNewestTimeLine`: it stops at the first number without a history file. */
  newestFrom(timeline: number): number {
    return this.historyFiles.has(timeline + 1) ? this.newestFrom(timeline + 1) : timeline;
  }

  /** Appends a record of the server's own. */
  log(content: Pick<WalRecord, "write" | "login"> = {}): void {
    const bytes = content.write?.bytes ?? RECORD_BYTES;
    this.append({ ...content, bytes, timeline: this.timeline, endLsn: this.endLsn + bytes });
  }

  override append(record: WalRecord): void {
    super.append(record);
    if (record.write !== undefined) this.writes.push(record.write);
  }

  override sync(): void {
    super.sync();
    this.flushed = this.entries.length;
  }

  override losePower(prng: Prng): void {
    super.losePower(prng);
    this.writes = writesIn(this.entries);
  }

  /** Returns the first records with the WAL's files, as a copy of the directory would have them. */
  copy(records = this.entries.length): DataDirectory {
    const copy = new DataDirectory(this, this.entries.slice(0, records));
    for (const [timeline, file] of this.historyFiles) copy.historyFiles.set(timeline, file);
    copy.timeline = this.timeline;
    copy.oldestLsn = this.oldestLsn;
    copy.minRecovery = { timeline: this.timeline, lsn: copy.endLsn };
    return copy;
  }

  /** As the guard's `adoptHistory`. */
  adoptHistory(history: History, last = history.timeline): void {
    this.historyFiles.clear();
    for (let timeline = INITIAL_TIMELINE + 1; timeline <= last; timeline += 1)
      this.historyFiles.set(timeline, historyWithin(history, timeline) ?? { timeline, ancestors: [] });
    if (historyWithin(history, this.timeline) === null)
      this.timeline = this.entries.at(-1)?.timeline ?? INITIAL_TIMELINE;
  }
}

/** The LSN at which a history leaves a timeline: infinite for its own, and null for one that it never had. */
export function endOf(history: History, timeline: number): number | null {
  if (timeline === history.timeline) return Infinity;
  return history.ancestors.find((one) => one.timeline === timeline)?.endLsn ?? null;
}

/** PostgreSQL's `tliOfPointInHistory`: the timeline of the record that begins at an LSN. */
export function timelineAt({ timeline, ancestors }: History, lsn: number): number {
  return ancestors.find(({ endLsn }) => lsn < endLsn)?.timeline ?? timeline;
}

function writesIn(records: readonly WalRecord[]): Write[] {
  return records.flatMap(({ write }) => write ?? []);
}
