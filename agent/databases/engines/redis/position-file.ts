import { crc32 } from "node:zlib";

import { Type } from "typebox";

import type { WorkloadPath } from "#agent/files/workload-path.ts";
import { checkerOf } from "#shared/lib/checker.ts";
import { errorCode } from "#shared/lib/error-code.ts";

/** Stored in the data directory, so that the position file moves with the data. */
export const POSITION_FILE = "muster-position";

/** A lower bound on the replication position of the data on disk. */
export type PositionNote = Type.Static<typeof PositionNote>;
const PositionNote = Type.Object({
  /** Sequence number; the record with the higher one is newer. */
  number: Type.Integer({ minimum: 0 }),
  /** The `run_id` of the Redis process that this record describes. */
  run: Type.String(),
  position: Type.String(),
  /**
   * The in-memory position, while none is known to be durable. With `bytes`, it gives an estimate of the position after
   * a restart.
   */
  seen: Type.Optional(Type.String()),
  /** When Redis was at this position, in Unix milliseconds. */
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
const notes = checkerOf(PositionNote);

/** One sector, which a disk writes atomically. */
const PLACE_BYTES = 512;

/** Returns the newest intact position record, or null. Rejects if the file is unreadable. */
export async function readPosition(folder: WorkloadPath): Promise<PositionNote | null> {
  try {
    await using file = await folder.below(POSITION_FILE).open();
    const { buffer, bytesRead } = await file.read(Buffer.alloc(2 * PLACE_BYTES), 0, 2 * PLACE_BYTES, 0);
    const places = [0, PLACE_BYTES].map((from) =>
      buffer.toString("latin1", from, Math.min(from + PLACE_BYTES, bytesRead)),
    );
    return places.flatMap(noteIn).toSorted((a, b) => b.number - a.number)[0] ?? null;
  } catch (error) {
    if (errorCode(error) === "ENOENT") return null;
    throw error;
  }
}

/** Overwrites the older of the file's two slots, which is cheaper than a new file, and syncs it to disk. */
export async function writePosition(folder: WorkloadPath, note: PositionNote): Promise<void> {
  const text = JSON.stringify(note);
  const place = `${checkOf(text)} ${text}`.padEnd(PLACE_BYTES - 1);
  await using file = await folder.below(POSITION_FILE).open("upsert");
  const isNew = (await file.stat()).size === 0;
  await file.write(`${place}\n`, (note.number % 2) * PLACE_BYTES, "latin1");
  await file.datasync();
  if (isNew) await folder.syncDirectory();
}

function noteIn(place: string): PositionNote[] {
  const [, check, text = ""] = /^([0-9a-f]{8}) (.*\}) *\n$/.exec(place) ?? [];
  if (check !== checkOf(text)) return [];
  const note: unknown = JSON.parse(text);
  return notes.Check(note) ? [note] : [];
}

function checkOf(text: string): string {
  return crc32(text).toString(16).padStart(8, "0");
}
