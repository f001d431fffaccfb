import { Level } from "level";

import { OpenReads } from "./open-reads.ts";
import { REJOIN_ADVICE } from "./record.ts";
import { StoreDamaged } from "#agent/ports/store.ts";
import { errorCode } from "#shared/lib/error-code.ts";

// LevelDB is the only native addon. It is prebuilt, so its install script is disabled (`allowScripts` in package.json).
// Acknowledged writes are first synced to the journal (agent/store/journal.ts), and every record has a checksum and a
// schema. A torn log tail is truncated; other damage stops the agent. Older formats are migrated in idempotent steps
// and newer ones are refused (agent/store/format.ts). Disks that ignore fsync are not tolerated.

/**
 * The LevelDB database behind all stores. Values are checksummed records (agent/store/record.ts) or snapshot chunks.
 */
export type Database = Level<string, Uint8Array>;

export type Step =
  | { readonly type: "put"; readonly key: string; readonly value: Uint8Array }
  | { readonly type: "del"; readonly key: string };

/** Selects what to read: a LevelDB snapshot, or the current data if none is given. */
export type View = Pick<GetOptions, "snapshot">;

type GetOptions = NonNullable<Parameters<Database["get"]>[1]>;

interface Closing {
  _close(): Promise<void>;
}

/** The internal methods of abstract-level that read from disk. */
interface Reader {
  _get(...given: unknown[]): Promise<unknown>;
  _snapshot(...given: unknown[]): Closing;
  _iterator(...given: unknown[]): Closing & {
    _next(...given: unknown[]): Promise<unknown>;
    _nextv(...given: unknown[]): Promise<unknown>;
  };
}

const READS = new WeakMap<Database, OpenReads>();

/** Returns the tracker of in-progress reads for a database from `createLevelDatabase`. */
export function readsOf(db: Database): OpenReads {
  const reads = READS.get(db) ?? new OpenReads();
  READS.set(db, reads);
  return reads;
}

/** Creates an unopened database in this directory. Its reads reject with `StoreDamaged` if files are corrupt. */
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

/**
 * Converts a LevelDB corruption error to `StoreDamaged`. Returns null for other errors, e.g. a full disk or too many
 * open files.
 */
export function damageIn(error: unknown): StoreDamaged | null {
  if (error instanceof StoreDamaged) return error;
  if (!(error instanceof Error)) return null;
  const code = errorCode(error);
  // Matches a table file that is missing, unreadable or empty.
  const isUnreadable = /\.(?:ldb|sst): (?:No such file|Input\/output error|Invalid argument)/.test(
    error.message,
  );
  if (code !== "LEVEL_CORRUPTION" && !(code === "LEVEL_IO_ERROR" && isUnreadable)) return null;
  return new StoreDamaged(`the database cannot be read (${error.message})`, REJOIN_ADVICE);
}

function tellDamage(error: unknown): never {
  throw damageIn(error) ?? error;
}
