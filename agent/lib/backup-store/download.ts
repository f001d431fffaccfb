import { createHash } from "node:crypto";
import { open } from "node:fs/promises";
import { dirname, join } from "node:path";

import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import { MANIFEST_FILE, parseManifest, type BackupKind, type BackupSource } from "./store-interface.ts";

const MANIFEST_BYTES_MAX = 64 * 2 ** 20;

export async function fetchManifest<M extends StoredBackup>(
  kind: BackupKind<M>,
  source: BackupSource,
  id: string,
  signal: AbortSignal,
): Promise<M> {
  const chunks: Uint8Array[] = [];
  for (let at = 0; at < MANIFEST_BYTES_MAX;) {
    const chunk = await source.readChunk(id, MANIFEST_FILE, at, signal);
    if (chunk.length === 0) break;
    chunks.push(chunk);
    at += chunk.length;
  }
  const manifest = parseManifest(kind, Buffer.concat(chunks).toString("utf8"));
  if (manifest === null) throw new Error(`${id} is not a backup that this version of muster can read`);
  return manifest;
}

/** Downloads a backup's files into a directory and syncs them. Rejects on a checksum mismatch. */
export async function fetchBackup(
  source: BackupSource,
  { id, files }: StoredBackup,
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
