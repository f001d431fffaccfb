/** Part of an image file, whose whole size is `size`. `data` is in base64. */
export type FileChunk = { readonly size: number; readonly offset: number; readonly data: string };

/** The files of the registry's images, on whichever hosts hold them. All methods reject with an AppError. */
export interface ImageFiles {
  /** Stores a chunk on the file's holders. Resolves with true once the whole file is on the disks of two. */
  write(checksum: string, chunk: FileChunk): Promise<boolean>;
  read(checksum: string, offset: number): Promise<FileChunk>;
  /** Stores a whole local file on its holders. */
  writeFile(checksum: string, path: string, signal: AbortSignal): Promise<void>;
  /** Yields a whole file. Each chunk is valid only until the next. */
  readFile(checksum: string, signal: AbortSignal): AsyncIterable<Uint8Array>;
  /** Returns whether a live host has the file. */
  exists(checksum: string): Promise<boolean>;
}

/** A file of an image in the registry that this host should keep and cannot get. `why` may be empty. */
export interface LostImageFile {
  readonly checksum: string;
  readonly why: string;
}

/** The copies of image files in the backup store. */
export interface ImageArchive {
  /** Lends `use` a temporary copy of a file, which it must verify. Resolves with false if the store has none. */
  withImageFile(
    checksum: string,
    use: (path: string) => Promise<void>,
    signal: AbortSignal,
  ): Promise<boolean>;
  /** Whether `withImageFile` has found a copy of the file, and is still reading it. */
  isReadingImageFile(checksum: string): boolean;
}
