import { createHash } from "node:crypto";

import { Value } from "typebox/value";

import { DatabaseBackup } from "#shared/model/database-backups.ts";

export interface NewBackup {
  readonly directory: string;
  /** File paths relative to the backup's directory. */
  readonly files: readonly string[];
  readonly manifest: Omit<DatabaseBackup, "files" | "bytes" | "sha256">;
}

/** The file that describes a backup. It is written last. */
export const MANIFEST_FILE = "backup.json";

export interface BackupSource {
  /** Reads a chunk of a backup file, of unspecified size, at offset `at`. Empty at the end of the file. */
  readChunk(id: string, file: string, at: number, signal: AbortSignal): Promise<Uint8Array>;
}

/** Storage for database backups. A backup is visible either completely or not at all. */
export interface BackupStore extends BackupSource {
  /** The backup store's path or URL, for messages. */
  readonly location: string;
  list(signal: AbortSignal): Promise<readonly DatabaseBackup[]>;
  /** Uploads a backup and resolves once it is durable. Rejects if the store is full. */
  save(backup: NewBackup, signal: AbortSignal): Promise<DatabaseBackup>;
  remove(id: string, signal: AbortSignal): Promise<void>;
  /** Deletes the files of unfinished backups whose ids `isAbandoned` accepts, and nothing else. */
  sweep(isAbandoned: (id: string) => boolean, signal: AbortSignal): Promise<void>;
  /** Returns how much more free space is needed to store `bytes`; 0 if there is enough or it is unknown. */
  missingBytesFor(bytes: number): Promise<number>;
}

export function completeManifest(
  manifest: NewBackup["manifest"],
  files: DatabaseBackup["files"],
): DatabaseBackup {
  const bytes = files.reduce((sum, file) => sum + file.bytes, 0);
  const sha256 = createHash("sha256").update(JSON.stringify(files)).digest("hex");
  return { ...manifest, bytes, sha256, files };
}

/** Parses a backup manifest. Returns null if it is invalid or has a newer format version. */
export function parseManifest(text: string): DatabaseBackup | null {
  try {
    return Value.Parse(DatabaseBackup, JSON.parse(text));
  } catch {
    return null;
  }
}
