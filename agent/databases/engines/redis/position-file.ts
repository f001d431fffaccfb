import { crc32 } from "node:zlib";

import { Type } from "typebox";

import type { WorkloadPath } from "#agent/files/workload-path.ts";
import { checkerOf } from "#shared/lib/checker.ts";
import { errorCode } from "#shared/lib/error-code.ts";

/** Beside the data, with which it travels. */
export const POSITION_FILE = "muster-position";

/** How far the data on the disk goes at least. */
export type PositionNote = Type.Static<typeof PositionNote>;
const PositionNote = Type.Object({
  /** Of two notes the newer one has the higher number. */
  number: Type.Integer({ minimum: 0 }),
  /** The `run_id` of the Redis that it is about. */
  run: Type.String(),
  position: Type.String(),
  /** While none is known to be on the disk: where it was in memory. With `bytes` that tells after a restart how far the file goes about. */
  seen: Type.Optional(Type.String()),
  /** When that was so. Milliseconds since 1970. */
  at: Type.Number(),
  /** The size of the append-only file with all of it, and nothing more; with `start` that with which it has begun. Null: not known. Bytes. */
  bytes: Type.Union([Type.Number(), Type.Null()]),
  /**
   * Of a Redis that has begun with this data and has taken nothing since. `own`: the id of its own history. `isAll`: the data goes no further. `atMost`: so far
   * it may go; left out: nobody knows.
   */
  start: Type.Union([
    Type.Object({ own: Type.String(), isAll: Type.Boolean(), atMost: Type.Optional(Type.String()) }),
    Type.Null(),
  ]),
});
const notes = checkerOf(PositionNote);

/** A disk writes this much at once or not at all. Bytes. */
const PLACE_BYTES = 512;

/** The newest one that is whole; null for none. Rejects when the file cannot be read. */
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

/** Over the older of the last two: without a new file, a disk has the least to do. Resolves once it is on the disk. */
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
