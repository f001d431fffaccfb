import { open } from "node:fs/promises";

import { outputIn } from "#agent/supervision/output.ts";
import type { Printed } from "./driver.ts";

/** Limits on the first read and on each later read per file. Output that arrives faster is skipped. */
const BEFORE_BYTES = 8 * 1024;
const PIECE_BYTES_MAX = 128 * 1024;

/** Reads the log that keep-output.sh writes. A cursor consists of a file's inode number and an offset. */
export async function printedIn(folder: string, after: string | null): Promise<Printed> {
  const [inode, told] = after?.split(" ") ?? [];
  const pieces: Buffer[] = [];
  let next = after ?? "";
  // The cursor's file may have been rotated since the last read.
  for (const path of [outputIn(folder), `${outputIn(folder)}.1`]) {
    await using file = await open(path, "r").catch(() => null);
    if (file === null) break;
    const stats = await file.stat({ bigint: true });
    const [size, isKnown, isNewest] = [Number(stats.size), String(stats.ino) === inode, pieces.length === 0];
    if (!isKnown && !isNewest) break;
    const known = isKnown && Number(told) <= size ? Number(told) : 0;
    const from = Math.max(known, size - (after === null ? BEFORE_BYTES : PIECE_BYTES_MAX));
    const { buffer, bytesRead } = await file.read({ buffer: Buffer.alloc(size - from), position: from });
    pieces.unshift(buffer.subarray(0, bytesRead));
    if (isNewest) next = `${stats.ino} ${from + bytesRead}`;
    if (isKnown) break;
  }
  return { data: Buffer.concat(pieces), next };
}
