import { open } from "node:fs/promises";

import { outputLogPath } from "#agent/host/supervision/output-log.ts";
import type { OutputChunk } from "./driver-interface.ts";

/** Limits on the first and each later read of an instance's output file. Output that arrives faster is skipped. */
const BACKLOG_BYTES = 8 * 1024;
const CHUNK_BYTES_MAX = 128 * 1024;

/** Reads the log that keep-output.sh writes. A cursor consists of a file's inode number and an offset. */
export async function readOutputLog(directory: string, after: string | null): Promise<OutputChunk> {
  const [inode, offset] = after?.split(" ") ?? [];
  const chunks: Buffer[] = [];
  let next = after ?? "";
  // The output log that the cursor points into may have been rotated since the last read.
  for (const path of [outputLogPath(directory), `${outputLogPath(directory)}.1`]) {
    await using file = await open(path, "r").catch(() => null);
    if (file === null) break;
    const stats = await file.stat({ bigint: true });
    const [size, isKnown, isNewest] = [Number(stats.size), String(stats.ino) === inode, chunks.length === 0];
    if (!isKnown && !isNewest) break;
    const known = isKnown && Number(offset) <= size ? Number(offset) : 0;
    const from = Math.max(known, size - (after === null ? BACKLOG_BYTES : CHUNK_BYTES_MAX));
    const { buffer, bytesRead } = await file.read({ buffer: Buffer.alloc(size - from), position: from });
    chunks.unshift(buffer.subarray(0, bytesRead));
    if (isNewest) next = `${stats.ino} ${from + bytesRead}`;
    if (isKnown) break;
  }
  return { data: Buffer.concat(chunks), next };
}
