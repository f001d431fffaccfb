import { createHash } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- works in a private directory
import { open } from "node:fs/promises";
import { dirname, join } from "node:path";

import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { BackupSource } from "./store-interface.ts";

/** Downloads a backup's files into a directory and syncs them. Rejects on a checksum mismatch. */
export async function fetchBackup(
  source: BackupSource,
  { id, files }: DatabaseBackup,
  directory: string,
  signal: AbortSignal,
): Promise<void> {
  for (const { name, bytes, sha256 } of files) {
    const to = join(directory, name);
    await makeDirectory(dirname(to), 0o700);
    await using file = await open(to, "w", 0o600);
    const hash = createHash("sha256");
    for (let at = 0; at < bytes;) {
      signal.throwIfAborted();
      const chunk = await source.readChunk(id, name, at, signal);
      if (chunk.length === 0) break;
      hash.update(chunk);
      await file.writeFile(chunk);
      at += chunk.length;
    }
    if (hash.digest("hex") !== sha256)
      throw new Error(`backup ${id} is damaged: ${name} does not match its checksum`);
    await file.sync();
  }
}
