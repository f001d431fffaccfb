import { createHash } from "node:crypto";
import { open } from "node:fs/promises";
import { dirname, join } from "node:path";

import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { joinChunks } from "#agent/lib/files/read-chunks.ts";
import { writeHashed } from "#agent/lib/files/write-hashed.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import { manifestVerifier } from "./authentication.ts";
import { readKeys } from "./encryption.ts";
import {
  MANIFEST_FILE,
  parseManifest,
  type BackupKind,
  type BackupSource,
  type FileRange,
} from "./store-interface.ts";

const MANIFEST_BYTES_MAX = 64 * 2 ** 20;

/** Yields a range of a backup file. Each chunk is valid only until the next. */
export async function* chunksFrom(
  source: BackupSource,
  range: FileRange,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  if ("readFile" in source) return yield* source.readFile(range, signal);
  const { id, file, at, end = Infinity } = range;
  for (let offset = at; offset < end;) {
    signal.throwIfAborted();
    const chunk = await source.readChunk(id, file, offset, signal);
    if (chunk.length === 0) return;
    offset += chunk.length;
    yield chunk;
  }
}

/** The backup that a restore task names. */
export interface RequestedBackup {
  readonly id: string;
  /** Whether the listing that it was chosen from had authenticated it. */
  readonly authenticated?: boolean | undefined;
  readonly keyFile?: string | undefined;
}

/** Reads a backup's manifest. Rejects if it was authenticated when it was chosen, and no longer is. */
export async function fetchManifest<M extends StoredBackup>(
  kind: BackupKind<M>,
  source: BackupSource,
  { id, authenticated, keyFile }: RequestedBackup,
  signal: AbortSignal,
): Promise<M> {
  const content = chunksFrom(source, { id, file: MANIFEST_FILE, at: 0 }, signal);
  const manifest = parseManifest(kind, (await joinChunks(content, MANIFEST_BYTES_MAX)).toString());
  if (manifest === null) throw new Error(`${id} is not a backup that this version of muster can read`);
  if (authenticated === true && !(manifest.id === id && manifestVerifier(await readKeys(keyFile))(manifest)))
    throw new Error(
      `backup ${id} has changed in the store, or the backup's key is not in database.backup_encryption_key_file`,
    );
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
    let received = 0;
    for await (const chunk of chunksFrom(source, { id, file: name, at: 0, end: bytes }, signal)) {
      await writeHashed(file, hash, chunk);
      received += chunk.length;
      if (received > bytes) break;
    }
    if (hash.digest("hex") !== sha256)
      throw new Error(`backup ${id} is damaged: ${name} does not match its checksum`);
    await file.sync();
  }
}
