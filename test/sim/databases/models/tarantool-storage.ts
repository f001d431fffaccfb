import type { ManagedLogin, Vclock } from "#agent/databases/engines/tarantool/response-schemas.ts";
import { LogFile, type Disk } from "./disk.ts";
import type { Write } from "./engine-model.ts";
import { WORK_DIR } from "./machine.ts";

export const WAL_NAME = "00000000000000000000.xlog";
export const WAL_PATH = `${WORK_DIR}/${WAL_NAME}`;

/** A primary's time in that role. See `epochs.lua`. */
export interface Epoch {
  readonly number: number;
  readonly from: Vclock;
  readonly primary: string;
}

/** The replicated system spaces. */
interface Schema {
  readonly setUuid: string;
  readonly logins: readonly ManagedLogin[];
  readonly epochs: readonly Epoch[];
  readonly isSync: boolean;
}

export type Change =
  | { readonly type: "write"; readonly write: Write; readonly isSync: boolean }
  | { readonly type: "schema"; readonly schema: Partial<Schema> }
  /** Commits the owner's queued writes up to `lsn`, or rolls them back from there on. */
  | { readonly type: "confirm" | "rollback"; readonly owner: string; readonly lsn: number };

export interface Row {
  readonly origin: string;
  readonly lsn: number;
  readonly bytes: number;
  readonly change: Change;
}

/** A Tarantool's write-ahead log, and the state in memory that its rows produce. */
export class TarantoolStorage {
  readonly wal: LogFile<Row>;
  readonly vclock: Vclock = {};
  data: Write[] = [];
  schema: Schema = { setUuid: "", logins: [], epochs: [], isSync: false };
  /** The synchronous queue: writes that are applied, but neither confirmed nor rolled back. */
  queue: { readonly origin: string; readonly lsn: number; readonly write: Write }[] = [];

  /** @param snapshot The rows to start with if the disk has none. */
  constructor(disk: Disk, snapshot: readonly Row[]) {
    this.wal = disk.logAt(WAL_PATH) ?? new LogFile(snapshot);
    disk.files.set(WAL_PATH, this.wal);
    for (const row of this.wal.entries) this.#apply(row);
  }

  lsnOf(origin: string): number {
    return this.vclock[origin] ?? 0;
  }

  reaches(position: Vclock): boolean {
    return Object.entries(position).every(([origin, lsn]) => this.lsnOf(origin) >= lsn);
  }

  /** Whether there are rows beyond the start of an epoch, other than those from `except`. */
  isBeyond({ from }: Epoch, except?: string): boolean {
    return Object.entries(this.vclock).some(
      ([origin, lsn]) => origin !== except && lsn > (from[origin] ?? 0),
    );
  }

  append(row: Row, syncs: boolean): void {
    this.wal.append(row);
    if (syncs) this.wal.sync();
    this.#apply(row);
  }

  #apply({ origin, lsn, change }: Row): void {
    this.vclock[origin] = lsn;
    if (change.type === "schema") this.schema = { ...this.schema, ...change.schema };
    else if (change.type === "write") {
      this.data.push(change.write);
      if (change.isSync) this.queue.push({ origin, lsn, write: change.write });
    } else {
      const isConfirmed = change.type === "confirm";
      const settled = this.queue.filter(
        (one) => one.origin === change.owner && (isConfirmed ? one.lsn <= change.lsn : one.lsn >= change.lsn),
      );
      this.queue = this.queue.filter((one) => !settled.includes(one));
      if (!isConfirmed) this.data = this.data.filter((write) => !settled.some((one) => one.write === write));
    }
  }
}
