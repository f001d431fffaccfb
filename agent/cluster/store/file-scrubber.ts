import { open, readdir, type FileHandle } from "node:fs/promises";
import { join } from "node:path";
import { crc32 } from "node:zlib";

import { REJOIN_ADVICE } from "./checksummed-record.ts";
import { StoreDamaged } from "#agent/ports/cluster-stores.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

/** Matches LevelDB's append-only files: write-ahead logs, tables, manifests and `CURRENT`. */
const APPEND_ONLY_FILE = /^(?:\d+\.(?:ldb|sst|log)|MANIFEST-\d+|CURRENT)$/;
/** Bytes of a LevelDB file covered by one scrub checksum, and the size of each read. */
const CHUNK_BYTES = 256 * 1024;

const CALLS_PER_PASS = 5;
/** Bounds on the bytes scrubbed per call; the maximum takes a few milliseconds. */
const CALL_BYTES_MIN = 2 * CHUNK_BYTES;
const CALL_BYTES_MAX = 16 * 1024 * 1024;

/** Length and checksum of a chunk as previously read. A file's last chunk may have grown since. */
interface Chunk {
  readonly bytes: number;
  readonly crc: number;
}

/**
 * Compares the database files with checksums from earlier reads in this process. LevelDB never overwrites data, so any
 * difference is corruption.
 */
export class FileScrub {
  readonly #dir: string;
  readonly #buffer = Buffer.allocUnsafe(CHUNK_BYTES);
  #known = new Map<string, Chunk[]>();
  /** Files remaining in this scrub pass, and the next chunk index in the first of them. */
  #files: string[] = [];
  #next = 0;

  constructor(options: { readonly dir: string }) {
    this.#dir = options.dir;
  }

  get passIsOver(): boolean {
    return this.#files.length === 0;
  }

  /** Discards all checksums, because reopening the database changes its files. */
  reset(): void {
    this.#known = new Map();
    this.#files = [];
    this.#next = 0;
  }

  /** Verifies the next portion of LevelDB's files against their earlier checksums. Throws `StoreDamaged`. */
  async next(): Promise<void> {
    if (this.#files.length === 0) await this.#begin();
    let left = this.#budget;
    for (let file = this.#files[0]; file !== undefined && left > 0; file = this.#files[0]) {
      const read = await this.#readFile(file, left);
      left -= Math.max(read.bytes, 1);
      if (!read.done) continue;
      this.#files.shift();
      this.#next = 0;
    }
  }

  /** Bytes to scrub per call. Starts at the maximum: corruption is undetectable until files were read once. */
  get #budget(): number {
    let known = 0;
    for (const chunks of this.#known.values()) for (const { bytes } of chunks) known += bytes;
    if (known === 0) return CALL_BYTES_MAX;
    return Math.min(CALL_BYTES_MAX, Math.max(CALL_BYTES_MIN, Math.ceil(known / CALLS_PER_PASS)));
  }

  async #begin(): Promise<void> {
    this.#files = (await readdir(this.#dir)).filter((name) => APPEND_ONLY_FILE.test(name));
    const existing = new Set(this.#files);
    for (const name of this.#known.keys()) if (!existing.has(name)) this.#known.delete(name);
  }

  async #readFile(name: string, bytesMax: number): Promise<{ bytes: number; done: boolean }> {
    let file: FileHandle;
    try {
      file = await open(join(this.#dir, name), "r");
    } catch (error) {
      if (errorCode(error) === "ENOENT") return { bytes: 0, done: true }; // LevelDB compaction removed the file.
      throw error;
    }
    try {
      return await this.#readChunks(file, name, bytesMax);
    } finally {
      await file.close();
    }
  }

  async #readChunks(
    file: FileHandle,
    name: string,
    bytesMax: number,
  ): Promise<{ bytes: number; done: boolean }> {
    const { size } = await file.stat();
    const chunks = this.#known.get(name) ?? [];
    this.#known.set(name, chunks);
    if (size < chunks.reduce((sum, chunk) => sum + chunk.bytes, 0)) throw fileChangedError(name);
    let total = 0;
    while (this.#next * CHUNK_BYTES < size && total < bytesMax) {
      const at = this.#next;
      const { bytesRead } = await file.read(this.#buffer, 0, CHUNK_BYTES, at * CHUNK_BYTES);
      const known = chunks[at];
      if (known !== undefined && crc32(this.#buffer.subarray(0, known.bytes)) !== known.crc)
        throw fileChangedError(name);
      chunks[at] = { bytes: bytesRead, crc: crc32(this.#buffer.subarray(0, bytesRead)) };
      total += bytesRead;
      this.#next += 1;
    }
    return { bytes: total, done: this.#next * CHUNK_BYTES >= size };
  }
}

function fileChangedError(name: string): StoreDamaged {
  return new StoreDamaged(
    `the file ${name} of the registry store has changed since it was written`,
    REJOIN_ADVICE,
  );
}
