import { Level } from "level";

import { OpenReads } from "./open-reads.ts";
import { REJOIN_ADVICE } from "./record.ts";
import { StoreDamaged } from "#agent/ports/store.ts";
import { errorCode } from "#shared/lib/error-code.ts";

// LevelDB is the one native addon. It comes prebuilt, so its install script is switched off (`allowScripts` in package.json). What somebody
// is promised is synced in the journal first (journal.ts), and every record has a checksum and a schema. A torn end of the log is cut;
// damage elsewhere stops the agent. An older layout is migrated in steps that may be repeated, and a newer one is refused (format.ts). A
// disk that lies about fsync is not survived.

/** The one Level database behind all stores. Values are sealed records (record.ts) or pieces of a snapshot. */
export type Database = Level<string, Uint8Array>;

/** One step of an atomic batch. */
export type Step =
  | { readonly type: "put"; readonly key: string; readonly value: Uint8Array }
  | { readonly type: "del"; readonly key: string };

/** Where to read: the database as it was when a snapshot of it was taken, or as it is. */
export type View = Pick<GetOptions, "snapshot">;

type GetOptions = NonNullable<Parameters<Database["get"]>[1]>;

interface Closing {
  _close(): Promise<void>;
}

/** What abstract-level asks of an implementation: the parts that read the disk. */
interface Reader {
  _get(...given: unknown[]): Promise<unknown>;
  _snapshot(...given: unknown[]): Closing;
  _iterator(...given: unknown[]): Closing & {
    _next(...given: unknown[]): Promise<unknown>;
    _nextv(...given: unknown[]): Promise<unknown>;
  };
}

const READS = new WeakMap<Database, OpenReads>();

/** The reads of a database that `databaseIn` has made. */
export function readsOf(db: Database): OpenReads {
  const reads = READS.get(db) ?? new OpenReads();
  READS.set(db, reads);
  return reads;
}

/** The database in this folder, not open yet. Its reads reject with StoreDamaged where the files are not what LevelDB wrote. */
export function databaseIn(dir: string): Database {
  const db: Database = new Level(dir, { keyEncoding: "utf8", valueEncoding: "view" });
  const reader = db as unknown as Reader;
  const get = reader._get.bind(reader);
  const iterator = reader._iterator.bind(reader);
  const snapshot = reader._snapshot.bind(reader);
  const reads = readsOf(db);
  const noted = <Read extends Closing>(read: Read): Read => {
    const close = read._close.bind(read);
    const end = reads.begin();
    read._close = () => close().finally(end);
    return read;
  };
  reader._get = (...given) =>
    get(...given)
      .catch(tellDamage)
      .finally(reads.begin());
  reader._snapshot = (...given) => noted(snapshot(...given));
  reader._iterator = (...given) => {
    const found = noted(iterator(...given));
    const next = found._next.bind(found);
    const nextv = found._nextv.bind(found);
    found._next = (...of) => next(...of).catch(tellDamage);
    found._nextv = (...of) => nextv(...of).catch(tellDamage);
    return found;
  };
  return db;
}

/** The damage that LevelDB speaks of; null for any other failure, as of a disk that is full or a process with too many files. */
export function damageIn(error: unknown): StoreDamaged | null {
  if (error instanceof StoreDamaged) return error;
  if (!(error instanceof Error)) return null;
  const code = errorCode(error);
  // A table that is gone, that the disk does not give back, or that has nothing in it.
  const isUnreadable = /\.(?:ldb|sst): (?:No such file|Input\/output error|Invalid argument)/.test(
    error.message,
  );
  if (code !== "LEVEL_CORRUPTION" && !(code === "LEVEL_IO_ERROR" && isUnreadable)) return null;
  return new StoreDamaged(`the database cannot be read (${error.message})`, REJOIN_ADVICE);
}

function tellDamage(error: unknown): never {
  throw damageIn(error) ?? error;
}
