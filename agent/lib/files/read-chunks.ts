import { open } from "node:fs/promises";

/** Larger chunks raise the agent's peak memory. */
export const CHUNK_BYTES = 256 * 1024;

/** Reads a file, or a range of it, through one buffer, so each chunk is valid only until the next. */
export async function* chunksOf(
  path: string,
  signal: AbortSignal,
  start = 0,
  length = Infinity,
): AsyncGenerator<Buffer> {
  await using file = await open(path);
  const buffer = Buffer.alloc(Math.min(CHUNK_BYTES, length));
  for (let done = 0; done < length;) {
    signal.throwIfAborted();
    const { bytesRead } = await file.read(buffer, 0, Math.min(buffer.length, length - done), start + done);
    if (bytesRead === 0) return;
    done += bytesRead;
    yield buffer.subarray(0, bytesRead);
  }
}

/** Joins chunks that may share a buffer. Stops at `bytesMax`. */
export async function joinChunks(
  content: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  bytesMax: number,
): Promise<Buffer> {
  const copies: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of content) {
    copies.push(Buffer.from(chunk));
    bytes += chunk.length;
    if (bytes > bytesMax) break;
  }
  return Buffer.concat(copies, Math.min(bytes, bytesMax));
}
