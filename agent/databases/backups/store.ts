import { createHash } from "node:crypto";

import { Value } from "typebox/value";

import { DatabaseBackup } from "#shared/model/database-backups.ts";

/** Files of a backup that was just taken, and what is known of it without them. */
export interface NewBackup {
  readonly folder: string;
  /** Paths in it. */
  readonly files: readonly string[];
  readonly about: Omit<DatabaseBackup, "files" | "bytes" | "sha256">;
}

/** Says what a backup is. It is one of its files, and comes last. */
export const ABOUT = "backup.json";

/** From where backups can be read. */
export interface BackupSource {
  /** The next piece of a file from there on, of whatever size suits; none at its end. */
  piece(id: string, file: string, at: number, signal: AbortSignal): Promise<Uint8Array>;
}

/** Where backups of databases are kept. Each is there whole or not at all. */
export interface BackupStore extends BackupSource {
  /** As people call it. */
  readonly place: string;
  /** All that can be read. */
  list(signal: AbortSignal): Promise<readonly DatabaseBackup[]>;
  /** Resolves once it is there to stay. Rejects when there is no room for it. */
  save(backup: NewBackup, signal: AbortSignal): Promise<DatabaseBackup>;
  remove(id: string, signal: AbortSignal): Promise<void>;
  /** Deletes the files of unfinished backups whose ids `isAbandoned` accepts, and nothing else. */
  sweep(isAbandoned: (id: string) => boolean, signal: AbortSignal): Promise<void>;
  /** How much more room it needs for so many bytes; 0: it has enough, or nobody can tell. */
  lacksFor(bytes: number): Promise<number>;
}

export function withFiles(about: NewBackup["about"], files: DatabaseBackup["files"]): DatabaseBackup {
  const bytes = files.reduce((sum, file) => sum + file.bytes, 0);
  const sha256 = createHash("sha256").update(JSON.stringify(files)).digest("hex");
  return { ...about, bytes, sha256, files };
}

/** Null for what is no backup, or one of a later version. */
export function aboutIn(text: string): DatabaseBackup | null {
  try {
    return Value.Parse(DatabaseBackup, JSON.parse(text));
  } catch {
    return null;
  }
}
