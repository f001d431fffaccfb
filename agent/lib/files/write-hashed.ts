import type { Hash } from "node:crypto";
import type { FileHandle } from "node:fs/promises";

/** Writes bytes at a file's position, and hashes them while the thread pool does so. */
export async function writeHashed(file: FileHandle, hash: Hash, bytes: Uint8Array): Promise<void> {
  const writing = file.write(bytes);
  hash.update(bytes);
  const { bytesWritten } = await writing;
  if (bytesWritten < bytes.length) await file.writeFile(bytes.subarray(bytesWritten));
}
