import { open, rm } from "node:fs/promises";

import { readBatchCount, lostWritesError } from "#agent/cluster/store/journaled-writer.ts";
import type { Database } from "#agent/cluster/store/leveldb.ts";
import { decodeRecord } from "#agent/cluster/store/checksummed-record.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

const MARK_BYTES = 24;

/**
 * Migrates format 2 to 3, which journals synced writes. Checks the write count in `DIR.written` one last time and
 * deletes that file; a missing or torn file is ignored. Throws `StoreDamaged` if writes were lost.
 */
export async function removeWriteCountFile(db: Database, dir: string): Promise<void> {
  const path = `${dir}.written`;
  const [actual, expected] = [await readBatchCount(db), await readMark(path)];
  if (actual < expected) throw lostWritesError(actual, expected);
  await rm(path, { force: true });
}

async function readMark(path: string): Promise<number> {
  let text: string | null;
  try {
    await using file = await open(path, "r");
    const { buffer, bytesRead } = await file.read(Buffer.alloc(MARK_BYTES), 0, MARK_BYTES, 0);
    text = decodeRecord(buffer.subarray(0, bytesRead));
  } catch (error) {
    if (errorCode(error) !== "ENOENT") throw error;
    return 0;
  }
  return text !== null && /^\d{16}$/.test(text) ? Number(text) : 0;
}
