import type { Database, BatchOperation } from "#agent/cluster/store/leveldb.ts";
import { CHAIN_START, indexOf } from "#agent/cluster/store/log-entry-record.ts";
import { KEYS, prefixRange } from "#agent/cluster/store/key-layout.ts";
import { anchorStep } from "#agent/cluster/store/raft-log-store.ts";
import { hashOf, decodeRecord, encodeRecord } from "#agent/cluster/store/checksummed-record.ts";

/** Matches a format 1 entry, `INDEX TERM KIND DATA`. Format 2 has a hash before the kind, so it never matches. */
const ENTRY_1 = /^(\d{1,16} \d{1,16}) ((?:noop|command|config) )/;

const BATCH_ENTRIES = 1000;
const BATCH_BYTES = 1024 * 1024;

/**
 * Migrates format 1 to 2 by hash-chaining the log entries. Batches are synced one by one, oldest first, so a rerun
 * after a crash continues where it stopped. Records with a bad checksum are left for log loading to handle.
 */
export async function chainEntries(db: Database): Promise<void> {
  await using records = db.iterator({ ...prefixRange(KEYS.entry), highWaterMarkBytes: BATCH_BYTES });
  let before: string | null = null;
  for (;;) {
    const batch = await records.nextv(BATCH_ENTRIES);
    if (batch.length === 0) return;
    const steps: BatchOperation[] = [];
    for (const [key, record] of batch) {
      if (before === null && (await db.get(KEYS.anchor)) === undefined) {
        steps.push(anchorStep({ index: indexOf(key) - 1, hash: CHAIN_START }));
      }
      const chained: Buffer | null = chain(record, before ?? CHAIN_START);
      if (chained !== null) steps.push({ type: "put", key, value: chained });
      before = hashOf(chained ?? record);
    }
    if (steps.length > 0) await db.batch(steps, { sync: true });
  }
}

/** Converts a log record to store format 2. Returns null if it is already converted or unreadable. */
function chain(record: Uint8Array, before: string): Buffer | null {
  const text = decodeRecord(record);
  const match = text === null ? null : ENTRY_1.exec(text);
  if (text === null || match === null) return null;
  return encodeRecord(`${match[1]} ${before} ${match[2]}${text.slice(match[0].length)}`);
}
