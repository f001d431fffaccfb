import { crc32 } from "node:zlib";

import { Type } from "typebox";

import type { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

/** The file that records Redis's replication position. It is in the data directory, so it moves with the data. */
export const POSITION_FILE = "muster-position";

/** A lower bound on the replication position of the data on disk. */
export type PositionRecord = Type.Static<typeof PositionRecord>;
const PositionRecord = Type.Object({
  /** Sequence number of a replication position record; the higher one is newer. */
  number: Type.Integer({ minimum: 0 }),
  /** The `run_id` of the Redis process that this record describes. */
  run: Type.String(),
  position: Type.String(),
  /** Redis's in-memory position while none is known durable. With the AOF size, gives an estimate on restart. */
  seen: Type.Optional(Type.String()),
  /** When Redis was at the recorded replication position, in Unix milliseconds. */
  at: Type.Number(),
  /** The append-only file's size at exactly this position, or at startup if `start` is set. Null if unknown. */
  bytes: Type.Union([Type.Number(), Type.Null()]),
  /**
   * Set while Redis has received no data since startup. `own`: its replication id. `isAll`: the position is exact.
   * `atMost`: the position's upper bound, absent if unknown.
   */
  start: Type.Union([
    Type.Object({ own: Type.String(), isAll: Type.Boolean(), atMost: Type.Optional(Type.String()) }),
    Type.Null(),
  ]),
});
const recordChecker = lazyValidator(PositionRecord);

/** Size of a slot in the replication position file: one sector, which a disk writes atomically. */
const SLOT_BYTES = 512;

/** Returns the newest intact position record, or null. Rejects if the file is unreadable. */
export async function readPosition(directory: WorkloadPath): Promise<PositionRecord | null> {
  try {
    await using file = await directory.below(POSITION_FILE).open();
    const { buffer, bytesRead } = await file.read(Buffer.alloc(2 * SLOT_BYTES), 0, 2 * SLOT_BYTES, 0);
    const slots = [0, SLOT_BYTES].map((from) =>
      buffer.toString("latin1", from, Math.min(from + SLOT_BYTES, bytesRead)),
    );
    return slots.flatMap(parseSlot).toSorted((a, b) => b.number - a.number)[0] ?? null;
  } catch (error) {
    if (errorCode(error) === "ENOENT") return null;
    throw error;
  }
}

/** Saves a replication position over the older of two slots, which is cheaper than a new file, and syncs it. */
export async function writePosition(directory: WorkloadPath, record: PositionRecord): Promise<void> {
  const text = JSON.stringify(record);
  const slot = `${checksumOf(text)} ${text}`.padEnd(SLOT_BYTES - 1);
  await using file = await directory.below(POSITION_FILE).open("upsert");
  const isNew = (await file.stat()).size === 0;
  await file.write(`${slot}\n`, (record.number % 2) * SLOT_BYTES, "latin1");
  await file.datasync();
  if (isNew) await directory.syncDirectory();
}

function parseSlot(slot: string): PositionRecord[] {
  const [, checksum, text = ""] = /^([0-9a-f]{8}) (.*\}) *\n$/.exec(slot) ?? [];
  if (checksum !== checksumOf(text)) return [];
  const record: unknown = JSON.parse(text);
  return recordChecker.Check(record) ? [record] : [];
}

function checksumOf(text: string): string {
  return crc32(text).toString(16).padStart(8, "0");
}
