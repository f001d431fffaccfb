import { open } from "node:fs/promises";

/** Chunks may travel as Base64. Larger ones raise the agent's peak memory. */
export const CHUNK_BYTES = 256 * 1024;

/** Reads a file through one buffer, so each chunk is valid only until the next. */
export async function* chunksOf(path: string, signal: AbortSignal, start = 0): AsyncGenerator<Buffer> {
  await using file = await open(path);
  const buffer = Buffer.alloc(CHUNK_BYTES);
  for (let position = start; ;) {
    signal.throwIfAborted();
    const { bytesRead } = await file.read(buffer, { position });
    if (bytesRead === 0) return;
    position += bytesRead;
    yield buffer.subarray(0, bytesRead);
  }
}
