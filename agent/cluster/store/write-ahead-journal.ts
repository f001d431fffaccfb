import { write } from "node:fs";
import { constants, open, type FileHandle } from "node:fs/promises";
import { crc32 } from "node:zlib";

import type { BatchOperation } from "./leveldb.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { assert } from "#shared/lib/assert.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

// Write-ahead journal in a preallocated file. A synced overwrite changes only data, whereas appending would wait for
// the file system's own serialized journal.
//
// Records are sector-aligned, so a torn write cannot damage an acknowledged record. Layout, with sizes in bytes:
//
// CRC-32 of the rest (4) · total length (4) · generation key (8) · generation (4) · batch number (6) · kind (1) ·
// operations
//
// The two halves of the file are used alternately. The writer must flush a half to the database before it is reused.

const SECTOR_BYTES = 512;
const HALF_BYTES = 2 * 1024 * 1024;
/** Write batches larger than this bypass the journal and go directly to LevelDB. */
export const JOURNALED_BYTES_MAX = 256 * 1024;

const HEADER_BYTES = 27;
/** Sizes of a journaled operation's key header (operation, length) and value header (length). */
const KEY_HEADER_BYTES = 3;
const VALUE_HEADER_BYTES = 4;

const KIND = { steps: 0, note: 1 } as const;
const OPERATION = { put: 0, del: 1 } as const;

/** Identifies one opening of LevelDB. The key is random, so user data cannot be mistaken for a journal record. */
export interface JournalGeneration {
  /** Journal generation number, starting at 1. */
  readonly number: number;
  /** Random key of 16 hex digits that marks this generation's journal records. */
  readonly key: string;
}

export interface JournalRecord {
  readonly number: number;
  /** The batch's operations, or null for a marker of a batch that must already be in the database. */
  readonly steps: readonly BatchOperation[] | null;
}

type Half = 0 | 1;

/** Journal that durably holds numbered write batches until they reach LevelDB. Supports one write at a time. */
export class Journal implements AsyncDisposable {
  readonly #file: FileHandle;
  #generation: JournalGeneration | null = null;
  #half: Half = 0;
  /** Bytes used in the journal's active half. */
  #used = 0;
  /** Highest batch number in each half of the journal. */
  readonly #newest: [number, number] = [0, 0];

  private constructor(file: FileHandle) {
    this.#file = file;
  }

  /** Opens the journal, or returns null if the file does not exist. */
  static async open(path: string): Promise<Journal | null> {
    try {
      // `O_DSYNC` makes each write durable without a separate sync call.
      return new Journal(await open(path, constants.O_RDWR | constants.O_DSYNC));
    } catch (error) {
      if (errorCode(error) === "ENOENT") return null;
      throw error;
    }
  }

  /** Atomically creates an empty, full-size journal file. */
  static async create(path: string): Promise<Journal> {
    await writeFileAtomic(path, Buffer.alloc(2 * HALF_BYTES), 0o600);
    const journal = await Journal.open(path);
    assert(journal !== null, "a file that was just made is there");
    return journal;
  }

  /** Returns the generation number of the journal's first record, or 0 if that is unreadable. */
  async newestGeneration(): Promise<number> {
    const bytes = await this.#read(0, HEADER_BYTES + JOURNALED_BYTES_MAX);
    return recordAt(bytes, 0) === null ? 0 : bytes.readUInt32BE(16);
  }

  /** Returns a generation's intact journal records, sorted by batch number. */
  async records(generation: JournalGeneration): Promise<JournalRecord[]> {
    const key = Buffer.from(generation.key, "hex");
    const found: JournalRecord[] = [];
    for (const half of [0, 1]) {
      const bytes = await this.#read(half * HALF_BYTES, HALF_BYTES);
      for (let at = 0; at < bytes.length;) {
        const record = bytes.subarray(at + 8, at + 16).equals(key) ? recordAt(bytes, at) : null;
        if (record !== null) found.push(decode(record));
        at += record === null ? SECTOR_BYTES : roundUpToSector(record.length);
      }
    }
    return found.toSorted((a, b) => a.number - b.number);
  }

  /** Restarts the journal. The database must already hold all earlier records and this generation. */
  async begin(generation: JournalGeneration, number: number): Promise<void> {
    this.#generation = generation;
    this.#half = 0;
    this.#used = 0;
    this.#newest.fill(number);
    await this.append(number, null);
  }

  /** Zeroes the journal, keeping its generation. Batches up to `number` must be durable in the database. */
  async clear(number: number): Promise<void> {
    assert(this.#generation !== null, "a journal is cleared in some life");
    await this.#write(Buffer.alloc(2 * HALF_BYTES), 0);
    await this.begin(this.#generation, number);
  }

  get lastInOtherHalf(): number {
    return this.#newest[this.#half === 0 ? 1 : 0];
  }

  /** Whether a batch fits in the journal's active half. If not, flush up to `lastInOtherHalf` before appending. */
  hasSpaceFor(steps: readonly BatchOperation[]): boolean {
    return this.#fits(HEADER_BYTES + bytesOf(steps));
  }

  /**
   * Durably appends a batch to the journal, or only its number if `steps` is null. Rejects with the OS error, after
   * which the disk contents are unknown.
   */
  append(number: number, steps: readonly BatchOperation[] | null): Promise<void> {
    assert(this.#generation !== null, "a journal is written in some life");
    const record = encode(this.#generation, number, steps);
    if (!this.#fits(record.length)) {
      this.#half = this.#half === 0 ? 1 : 0;
      this.#used = 0;
    }
    const at = this.#half * HALF_BYTES + this.#used;
    this.#used += roundUpToSector(record.length);
    this.#newest[this.#half] = number;
    return this.#write(record, at);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#file.close();
  }

  #fits(length: number): boolean {
    return this.#used + length <= HALF_BYTES;
  }

  async #read(at: number, length: number): Promise<Buffer> {
    const { buffer, bytesRead } = await this.#file.read(Buffer.allocUnsafe(length), 0, length, at);
    return buffer.subarray(0, bytesRead);
  }

  #write(record: Buffer, at: number): Promise<void> {
    return new Promise((resolve, reject) => {
      write(this.#file.fd, record, 0, record.length, at, (error, written) => {
        if (error !== null) reject(error);
        else if (written < record.length)
          reject(new Error("a journal record was only partially written to disk"));
        else resolve();
      });
    });
  }
}

/** Returns the encoded size of these operations in a journal record. */
export function bytesOf(steps: readonly BatchOperation[]): number {
  let bytes = 0;
  for (const step of steps) {
    bytes += KEY_HEADER_BYTES + step.key.length;
    if (step.type === "put") bytes += VALUE_HEADER_BYTES + step.value.length;
  }
  return bytes;
}

function encode(
  generation: JournalGeneration,
  number: number,
  steps: readonly BatchOperation[] | null,
): Buffer {
  const record = Buffer.allocUnsafe(HEADER_BYTES + bytesOf(steps ?? []));
  record.writeUInt32BE(record.length, 4);
  record.write(generation.key, 8, "hex");
  record.writeUInt32BE(generation.number, 16);
  record.writeUIntBE(number, 20, 6);
  record.writeUInt8(steps === null ? KIND.note : KIND.steps, 26);
  let at = HEADER_BYTES;
  for (const step of steps ?? []) {
    record.writeUInt8(OPERATION[step.type], at);
    record.writeUInt16BE(step.key.length, at + 1);
    at += KEY_HEADER_BYTES;
    at += record.write(step.key, at, "latin1"); // Database keys are ASCII; see agent/cluster/store/key-layout.ts.
    if (step.type === "del") continue;
    record.writeUInt32BE(step.value.length, at);
    at += VALUE_HEADER_BYTES;
    record.set(step.value, at);
    at += step.value.length;
  }
  record.writeUInt32BE(crc32(record.subarray(4)), 0);
  return record;
}

/** Returns the intact journal record at this offset, of any generation, or null. */
function recordAt(bytes: Buffer, at: number): Buffer | null {
  if (at + HEADER_BYTES > bytes.length) return null;
  const length = bytes.readUInt32BE(at + 4);
  if (length < HEADER_BYTES || at + length > bytes.length) return null;
  const record = bytes.subarray(at, at + length);
  return crc32(record.subarray(4)) === record.readUInt32BE(0) ? record : null;
}

function decode(record: Buffer): JournalRecord {
  const number = record.readUIntBE(20, 6);
  if (record.readUInt8(26) === KIND.note) return { number, steps: null };
  const steps: BatchOperation[] = [];
  for (let at = HEADER_BYTES; at < record.length;) {
    const type = record.readUInt8(at);
    const keyEnd = at + KEY_HEADER_BYTES + record.readUInt16BE(at + 1);
    const key = record.toString("latin1", at + KEY_HEADER_BYTES, keyEnd);
    at = keyEnd;
    if (type === OPERATION.del) {
      steps.push({ type: "del", key });
      continue;
    }
    const valueAt = at + VALUE_HEADER_BYTES;
    at = valueAt + record.readUInt32BE(at);
    steps.push({ type: "put", key, value: record.subarray(valueAt, at) });
  }
  return { number, steps };
}

function roundUpToSector(length: number): number {
  return Math.ceil(length / SECTOR_BYTES) * SECTOR_BYTES;
}
