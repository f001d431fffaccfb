import { hash } from "node:crypto";
import { mkdtempDisposable, rm } from "node:fs/promises";
import { join } from "node:path";

import { fetchBackup } from "#agent/lib/backup-store/download.ts";
import { decrypt } from "#agent/lib/backup-store/encryption.ts";
import { IS_ARCHIVED } from "#agent/lib/backup-store/file-check.ts";
import { BucketError } from "#agent/lib/backup-store/s3-client.ts";
import type { BackupKind, BackupSource, ChunkReader } from "#agent/lib/backup-store/store-interface.ts";
import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { reserveOf } from "#shared/instances/disk-space-reserve.ts";
import { formatBytes } from "#shared/lib/human-readable-format.ts";
import { ImageBackup, RegistryBackup } from "#shared/model/registry-backups.ts";
import { ENCRYPTED_VERSION, type StoredBackup } from "#shared/model/stored-backups.ts";

// The backup store's directories `registry` and `images`, which together rebuild a cluster that has lost all hosts.

export const REGISTRY_BACKUPS: BackupKind<RegistryBackup> = {
  directory: "registry",
  manifest: RegistryBackup,
};
export const IMAGE_BACKUPS: BackupKind<ImageBackup> = { directory: "images", manifest: ImageBackup };

/** A registry backup in the format of `muster backup save`, and the login keys, one per line. */
export const REGISTRY_FILE = "registry.backup";
export const LOGIN_KEYS_FILE = "login-keys";
export const IMAGE_FILE = "file";

const STAGING = "backup-staging";

export function keyIdOf(key: string): string {
  return hash("sha256", key).slice(0, 16);
}

/** Creates a private temporary directory in the data directory, unless `bytes` there would take the registry's reserve. */
export async function makeStaging(
  dataDir: string,
  bytes = 0,
): Promise<AsyncDisposable & { readonly path: string }> {
  await makeDirectory(join(dataDir, STAGING), 0o700);
  const space = await readDiskSpace(dataDir);
  if (bytes > 0 && space.freeBytes - bytes < reserveOf(space))
    throw new Error(`${dataDir} lacks the free space for ${formatBytes(bytes)} of temporary files`);
  return mkdtempDisposable(join(dataDir, STAGING, "files-"));
}

/** Deletes what an earlier run of the agent has left. */
export function clearStaging(dataDir: string): Promise<void> {
  return rm(join(dataDir, STAGING), { recursive: true, force: true });
}

/** Downloads, verifies and decrypts a backup's files. `keys` is called only for an encrypted backup. */
export async function fetchFiles(
  source: BackupSource,
  backup: StoredBackup,
  { directory, keys }: { readonly directory: string; readonly keys: () => Promise<readonly string[]> },
  signal: AbortSignal,
): Promise<void> {
  const identities = backup.version === ENCRYPTED_VERSION ? await keys() : null;
  await fetchBackup(source, backup, directory, signal);
  if (identities !== null) await decrypt(backup, { keys: identities, directory }, signal);
}

/** Reads the last byte of each image file, and returns the ids of the archived ones. S3's Intelligent-Tiering does not list them as such. */
export async function archivedImages(
  source: ChunkReader,
  images: readonly StoredBackup[],
  signal: AbortSignal,
): Promise<Set<string>> {
  const archived = new Set<string>();
  for (const { id, files } of images)
    for (const { name, bytes } of files)
      await source.readChunk(id, name, Math.max(0, bytes - 1), signal).catch((error: unknown) => {
        signal.throwIfAborted();
        if (error instanceof BucketError && error.code === "InvalidObjectState") archived.add(id);
      });
  return archived;
}

export function withArchived(images: readonly ImageBackup[], archived: ReadonlySet<string>): ImageBackup[] {
  return images.map((one) => (archived.has(one.id) ? { ...one, problem: IS_ARCHIVED } : one));
}
