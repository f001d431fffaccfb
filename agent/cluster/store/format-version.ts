import { Type } from "typebox";

import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import type { Database } from "./leveldb.ts";
import { KEYS } from "./key-layout.ts";
import { decodeJsonRecord, encodeRecord } from "./checksummed-record.ts";
import { AppError } from "#shared/errors/app-error.ts";

/**
 * Version of the on-disk store format, which all releases share. A change that the last release could not read correctly
 * must increment it, and migrate the stores of this format.
 */
const FORMAT = 3;

const FormatRecord = lazyValidator(Type.Object({ format: Type.Integer({ minimum: FORMAT }) }));

/** Records the format in a new store. Throws `path_error` for a newer format, since misreading it could lose data. */
export async function checkFormat(db: Database, dir: string): Promise<void> {
  const record = await db.get(KEYS.format);
  if (record === undefined)
    return db.put(KEYS.format, encodeRecord(JSON.stringify({ format: FORMAT })), { sync: true });
  const { format } = decodeJsonRecord(record, FormatRecord, "the format version");
  if (format === FORMAT) return;
  const cause = `written by a newer muster (data format ${format}, but this version supports up to ${FORMAT}); reinstall the newer version`;
  throw new AppError("path_error", { path: dir, cause });
}
