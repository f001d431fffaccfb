import { constants, open, rename, rm } from "node:fs/promises";
import { dirname } from "node:path";

/**
 * Creates or replaces a file atomically and durably, even across a crash or power loss. Its permissions are never wider
 * than `mode`.
 */
export async function writeWhole(path: string, content: string | Uint8Array, mode: number): Promise<void> {
  const unfinished = `${path}.new`;
  await rm(unfinished, { force: true });
  await writeSynced(unfinished, content, mode);
  await rename(unfinished, path);
  await syncFolder(dirname(path));
}

/** Creates and fsyncs a file; rejects if it exists. Its directory entry is durable only after `syncFolder`. */
export async function writeSynced(path: string, content: string | Uint8Array, mode: number): Promise<void> {
  await using file = await open(path, "wx", mode);
  await file.writeFile(content);
  await file.sync();
}

/** Fsyncs a directory, making file creations, renames and removals in it durable. */
export async function syncFolder(path: string): Promise<void> {
  await using folder = await open(path, constants.O_RDONLY | constants.O_DIRECTORY);
  await folder.sync();
}
