import { Type } from "typebox";

import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import type { Database } from "./leveldb.ts";
import { chainEntries } from "#agent/cluster/store/legacy/migrate-to-format-2.ts";
import { removeWriteCountFile } from "#agent/cluster/store/legacy/migrate-to-format-3.ts";
import { KEYS } from "./key-layout.ts";
import { decodeJsonRecord, encodeRecord } from "./checksummed-record.ts";
import type { Log } from "#agent/ports/log.ts";
import { AppError } from "#shared/errors/app-error.ts";

// Any storage change that the last release could not read correctly must increment `FORMAT` and add a migration, with a
// store from that release in test/unit/agent/cluster/store. Stores of all earlier formats open: migrations run in order, in
// bounded synced batches, and the version is written after each. There is no downgrade; an older agent refuses the
// store.

/** Version of the on-disk store format that this agent writes. */
const FORMAT = 3;

/**
 * Migrates the store from format `from` to the next. Must be idempotent, since a crash can occur between any two
 * batches or before the version is written.
 */
interface Migration {
  readonly from: number;
  run(db: Database, dir: string): Promise<void>;
}

const MIGRATIONS: readonly Migration[] = [
  { from: 1, run: chainEntries },
  { from: 2, run: removeWriteCountFile },
];

const FormatRecord = lazyValidator(Type.Object({ format: Type.Integer({ minimum: 1 }) }));

/**
 * Migrates the database to the current format. Returns true if it did; the database must then be reopened to move the
 * changes from LevelDB's log, where corruption goes unreported, into a table. Throws `path_error` for a newer format,
 * since misreading it could lose data.
 */
export async function migrateFormat(db: Database, dir: string, log: Log): Promise<boolean> {
  const record = await db.get(KEYS.format);
  if (record === undefined) {
    await writeFormat(db, FORMAT);
    return false;
  }
  const { format } = decodeJsonRecord(record, FormatRecord, "the format version");
  if (format > FORMAT) {
    const cause = `written by a newer muster (data format ${format}, but this version supports up to ${FORMAT}); reinstall the newer version`;
    throw new AppError("path_error", { path: dir, cause });
  }
  for (const migration of MIGRATIONS) {
    if (migration.from < format) continue;
    log.info({ from: migration.from, to: migration.from + 1 }, "migrating the store to a newer data format");
    await migration.run(db, dir);
    await writeFormat(db, migration.from + 1);
  }
  return format < FORMAT;
}

async function writeFormat(db: Database, format: number): Promise<void> {
  await db.put(KEYS.format, encodeRecord(JSON.stringify({ format })), { sync: true });
}
