import { createHash } from "node:crypto";

import type { TSchema } from "typebox";
import { Value } from "typebox/value";

import { withoutFindings, type StoredBackup } from "#shared/model/stored-backups.ts";
import { signManifest } from "./authentication.ts";

/** A kind of backup, with manifests of type `M`. Each kind has its own directory in the store. */
export interface BackupKind<M extends StoredBackup> {
  /** The directory's name, or "" for the store's top directory. */
  readonly directory: string;
  /** A directory in that one, in which a backup may have more files under its id. They are deleted with it. */
  readonly attachments?: string;
  readonly manifest: TSchema & { readonly properties: Readonly<Record<keyof M, TSchema>> };
}

export interface NewBackup<M extends StoredBackup> {
  readonly directory: string;
  /** File paths relative to the backup's directory. */
  readonly files: readonly string[];
  readonly manifest: Omit<M, "files" | "bytes" | "sha256"> & Pick<StoredBackup, "id">;
  /** The backup key that signs the manifest. `encrypt` sets it. */
  readonly key?: string | undefined;
}

/** The file that describes a backup. It is written last. */
export const MANIFEST_FILE = "backup.json";

/** A backup file from the offset `at`. Reading may stop at `end`, if there is one. */
export interface FileRange {
  readonly id: string;
  readonly file: string;
  readonly at: number;
  readonly end?: number;
}

export interface ChunkReader {
  /** Reads a chunk of a backup file, of unspecified size, at offset `at`. Empty at the end of the file. */
  readChunk(id: string, file: string, at: number, signal: AbortSignal): Promise<Uint8Array>;
}

/** A store, or a stream from one, such as another host's. Read it with `chunksFrom`. */
export type BackupSource =
  | ChunkReader
  | { readFile(range: FileRange, signal: AbortSignal): AsyncIterable<Uint8Array> };

/** Storage for backups of one kind. A backup is visible either completely or not at all. */
export interface BackupStore<M extends StoredBackup> extends ChunkReader {
  /** The backup store's path or URL, for messages. */
  readonly location: string;
  list(signal: AbortSignal): Promise<readonly M[]>;
  /** Lists names without reading manifests, so it includes unfinished backups and foreign directories. */
  listIds(signal: AbortSignal): Promise<readonly string[]>;
  /** Uploads a backup and resolves once it is durable. Rejects if the store is full. */
  save(backup: NewBackup<M>, signal: AbortSignal): Promise<M>;
  remove(id: string, signal: AbortSignal): Promise<void>;
  /** Deletes the files of unfinished backups whose ids `isAbandoned` accepts, and nothing else. */
  sweep(isAbandoned: (id: string) => boolean, signal: AbortSignal): Promise<void>;
  /** Returns how much more free space is needed to store `bytes`; 0 if there is enough or it is unknown. */
  missingBytesFor(bytes: number): Promise<number>;
}

export function completeManifest<M extends StoredBackup>(
  manifest: NewBackup<M>["manifest"],
  files: StoredBackup["files"],
  key?: string,
): M {
  const bytes = files.reduce((sum, file) => sum + file.bytes, 0);
  const sha256 = createHash("sha256").update(JSON.stringify(files)).digest("hex");
  const complete = { ...manifest, bytes, sha256, files } as M;
  return key === undefined ? complete : signManifest(complete, key);
}

/** Parses a backup manifest. Returns null if it is invalid or has a newer format version. */
export function parseManifest<M extends StoredBackup>(kind: BackupKind<M>, text: string): M | null {
  try {
    return withoutFindings(Value.Parse(kind.manifest, JSON.parse(text)) as M);
  } catch {
    return null;
  }
}
