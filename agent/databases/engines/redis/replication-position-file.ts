import { crc32 } from "node:zlib";

import { Type } from "typebox";

import type { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import { DataEpoch } from "#shared/model/engine-status.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

/** The file that records Redis's replication position. It is in the data directory, so it moves with the data. */
export const POSITION_FILE = "muster-position";

/** A checkpoint: where the data was in the replication stream when its append-only file had a certain size. */
export type PositionRecord = Type.Static<typeof PositionRecord>;
const PositionRecord = Type.Object({
  /** Sequence number of a replication position record; the higher one is newer. */
  number: Type.Integer({ minimum: 0 }),
  /** The `run_id` of the Redis process that this record describes. */
  run: Type.String(),
  position: Type.String(),
  /** The term of the data, and which append-only file it was in. Agents before version 0.4.0 recorded neither. */
  epoch: Type.Optional(DataEpoch),
  file: Type.Optional(Type.String()),
  /** Only from agents before version 0.4.0: the position, if it was not known to be on disk yet. */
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
export const SLOTS = 8;

/** Returns the intact position records, oldest first. Rejects if the file is unreadable. */
export async function readPositions(directory: WorkloadPath): Promise<PositionRecord[]> {
  try {
    await using file = await directory.below(POSITION_FILE).open();
    const { buffer, bytesRead } = await file.read(Buffer.alloc(SLOTS * SLOT_BYTES), 0, SLOTS * SLOT_BYTES, 0);
    const slots = Array.from({ length: SLOTS }, (_, slot) => slot * SLOT_BYTES).map((from) =>
      buffer.toString("latin1", from, Math.min(from + SLOT_BYTES, bytesRead)),
    );
    return slots.flatMap(parseSlot).toSorted((a, b) => a.number - b.number);
  } catch (error) {
    if (errorCode(error) === "ENOENT") return [];
    throw error;
  }
}

/** Saves a replication position over the oldest slot, which is cheaper than a new file, and syncs it. */
export async function writePosition(directory: WorkloadPath, record: PositionRecord): Promise<void> {
  const text = JSON.stringify(record);
  const slot = `${checksumOf(text)} ${text}`.padEnd(SLOT_BYTES - 1);
  await using file = await directory.below(POSITION_FILE).open("upsert");
  const isNew = (await file.stat()).size === 0;
  await file.write(`${slot}\n`, (record.number % SLOTS) * SLOT_BYTES, "latin1");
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
