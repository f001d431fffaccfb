import { Level } from "level";

import { ActiveReads } from "./active-read-tracker.ts";
import { REJOIN_ADVICE } from "./checksummed-record.ts";
import { StoreDamaged } from "#agent/ports/cluster-stores.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

// LevelDB is the only native addon. It is prebuilt, so its install script is disabled (`allowScripts` in package.json).
// Acknowledged writes are first synced to the journal (agent/cluster/store/write-ahead-journal.ts), and every record has a checksum and a
// schema. A torn log tail is truncated; other damage stops the agent. Newer formats are refused
// (agent/cluster/store/format-version.ts). Disks that ignore fsync are not tolerated.

/** The LevelDB database behind all stores. Values are checksummed records or snapshot chunks. */
export type Database = Level<string, Uint8Array>;

export type BatchOperation =
  | { readonly type: "put"; readonly key: string; readonly value: Uint8Array }
  | { readonly type: "del"; readonly key: string };

/** Selects what to read: a LevelDB snapshot, or the current data if none is given. */
export type ReadView = Pick<GetOptions, "snapshot">;

type GetOptions = NonNullable<Parameters<Database["get"]>[1]>;

interface Closing {
  _close(): Promise<void>;
}

/** The internal methods of abstract-level that read from disk. */
interface Reader {
  _get(...args: unknown[]): Promise<unknown>;
  _snapshot(...args: unknown[]): Closing;
  _iterator(...args: unknown[]): Closing & {
    _next(...args: unknown[]): Promise<unknown>;
    _nextv(...args: unknown[]): Promise<unknown>;
  };
}

const READS = new WeakMap<Database, ActiveReads>();

export function readsOf(db: Database): ActiveReads {
  const reads = READS.get(db) ?? new ActiveReads();
  READS.set(db, reads);
  return reads;
}

/** Creates a database, which starts to open at once. Its reads reject with `StoreDamaged` if files are corrupt. */
export function createLevelDatabase(dir: string): Database {
  const db: Database = new Level(dir, { keyEncoding: "utf8", valueEncoding: "view" });
  const reader = db as unknown as Reader;
  const get = reader._get.bind(reader);
  const iterator = reader._iterator.bind(reader);
  const snapshot = reader._snapshot.bind(reader);
  const reads = readsOf(db);
  const tracked = <Read extends Closing>(read: Read): Read => {
    const close = read._close.bind(read);
    const end = reads.begin();
    read._close = () => close().finally(end);
    return read;
  };
  reader._get = (...args) =>
    get(...args)
      .catch(rethrowAsDamage)
      .finally(reads.begin());
  reader._snapshot = (...args) => tracked(snapshot(...args));
  reader._iterator = (...args) => {
    const found = tracked(iterator(...args));
    const next = found._next.bind(found);
    const nextv = found._nextv.bind(found);
    found._next = (...of) => next(...of).catch(rethrowAsDamage);
    found._nextv = (...of) => nextv(...of).catch(rethrowAsDamage);
    return found;
  };
  return db;
}

/** Converts a LevelDB corruption error to `StoreDamaged`. Null for others, e.g. a full disk or the file limit. */
export function asStoreDamage(error: unknown): StoreDamaged | null {
  if (error instanceof StoreDamaged) return error;
  if (!(error instanceof Error)) return null;
  const code = errorCode(error);
  // Matches LevelDB's error for a table file that is missing, unreadable or empty.
  const isUnreadable = /\.(?:ldb|sst): (?:No such file|Input\/output error|Invalid argument)/.test(
    error.message,
  );
  if (code !== "LEVEL_CORRUPTION" && !(code === "LEVEL_IO_ERROR" && isUnreadable)) return null;
  return new StoreDamaged(`the registry store cannot be read (${error.message})`, REJOIN_ADVICE);
}

function rethrowAsDamage(error: unknown): never {
  throw asStoreDamage(error) ?? error;
}
