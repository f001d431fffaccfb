import { constants, open, rename, rm } from "node:fs/promises";
import { dirname } from "node:path";

/** Writes a file atomically and durably, even across a power loss. Its permissions never exceed `mode`. */
export async function writeFileAtomic(
  path: string,
  content: string | Uint8Array,
  mode: number,
): Promise<void> {
  const tempPath = `${path}.new`;
  await rm(tempPath, { force: true });
  await writeSynced(tempPath, content, mode);
  await rename(tempPath, path);
  await syncDirectory(dirname(path));
}

/** Creates and fsyncs a file; rejects if it exists. Its directory entry is durable only after `syncDirectory`. */
export async function writeSynced(path: string, content: string | Uint8Array, mode: number): Promise<void> {
  await using file = await open(path, "wx", mode);
  await file.writeFile(content);
  await file.sync();
}

/** Fsyncs a directory, making file creations, renames and removals in it durable. */
export async function syncDirectory(path: string): Promise<void> {
  await using directory = await open(path, constants.O_RDONLY | constants.O_DIRECTORY);
  await directory.sync();
}
