import { randomBytes } from "node:crypto";

import { Type } from "typebox";

import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import { asStoreDamage, type Database, type BatchOperation } from "./leveldb.ts";
import { bytesOf, Journal, JOURNALED_BYTES_MAX, type JournalGeneration } from "./write-ahead-journal.ts";
import { KEYS, parseKeyNumber, numberedKey, prefixRange } from "./key-layout.ts";
import { REJOIN_ADVICE, decodeJsonRecord, encodeRecord } from "./checksummed-record.ts";
import { StoreDamaged, WriteFailed } from "#agent/ports/cluster-stores.ts";
import { pathError } from "#agent/lib/path-error.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

// Writes that must be durable before they are acknowledged go to the journal (agent/cluster/store/write-ahead-journal.ts) first and are
// flushed to LevelDB later in groups. Opening the store replays the journal. Each flush is synced too: after LevelDB
// rotates its log, a later sync does not cover the old file, so a power loss could leave a gap.
//
// LevelDB silently drops data after a corrupt byte in its write-ahead log, and Node cannot configure it to fail
// instead. A vote lost that way could elect two leaders, so batches are numbered:
//
// - A flush up to batch N adds counter key N and deletes the previous one. If a flush in the middle is lost, two keys
//   remain. The first key is moved from the log into a table before counting starts.
// - Batches missing at the end must be in the journal without a gap, or the store is damaged.
// - A batch too large for the journal is synced in LevelDB, and the journal records only its number.
// - Each open starts a generation, identified in both places by a number and a key. A database older than its journal
//   was restored from a copy.

const EMPTY = Buffer.alloc(0);
/** Number of unflushed batches, or of unflushed bytes, that triggers a flush to LevelDB. */
const FLUSH_BATCHES = 64;
const FLUSH_BYTES = 128 * 1024;
/** Unflushed bytes at which writers block until the flush completes. */
const UNFLUSHED_BYTES_MAX = 1024 * 1024;

const GenerationRecord = lazyValidator(
  Type.Object({ number: Type.Integer({ minimum: 1 }), key: Type.String({ pattern: "^[0-9a-f]{16}$" }) }),
);

/**
 * Adds batch counter 0 if there is no counter, and returns whether it did. The database must then be reopened to move
 * the key from LevelDB's log into a table; otherwise damage at the start of the log could drop it along with batches.
 */
export async function initBatchCounter(db: Database): Promise<boolean> {
  const keys = await db.keys({ ...prefixRange(KEYS.written), limit: 1 }).all();
  if (keys.length > 0) return false;
  await db.put(numberedKey(KEYS.written, 0), EMPTY, { sync: true });
  return true;
}

/**
 * Serializes all database writes, and numbers the batches that consensus relies on so that a lost one is detected.
 *
 * After one failed write, all later writes fail. LevelDB may have left a partial record in its log, and would report
 * the next write as durable but drop it on the next open.
 */
export class JournaledWriter implements AsyncDisposable {
  readonly #db: Database;
  readonly #journal: Journal;
  /** Sequence number of the store's last durable write batch. */
  #count = 0;
  /** Journaled changes not yet flushed to LevelDB; null marks a deleted key. */
  #unflushed = new Map<string, Uint8Array | null>();
  #unflushedBytes = 0;
  #unflushedBatches = 0;
  /** Number of the last batch that is durable in LevelDB. */
  #flushedCount = 0;
  #flushing: Promise<void> = Promise.resolve();
  #writeQueue: Promise<unknown> = Promise.resolve();
  #pendingWrites = 0;
  #failure: WriteFailed | StoreDamaged | null = null;

  private constructor(db: Database, journal: Journal) {
    this.#db = db;
    this.#journal = journal;
  }

  /** Opens and replays the journal. Needs `initBatchCounter`; rejects with `StoreDamaged` on lost batches. */
  static async open(db: Database, path: string): Promise<JournaledWriter> {
    const generation = await readGeneration(db);
    const journal = await openJournal(path, generation);
    const writes = new JournaledWriter(db, journal);
    try {
      await writes.#replayJournal(generation);
      return writes;
    } catch (error) {
      await journal[Symbol.asyncDispose]();
      throw error;
    }
  }

  /** The write failure that blocks all writes until the database is reopened, or null. */
  get failure(): WriteFailed | null {
    return this.#failure instanceof WriteFailed ? this.#failure : null;
  }

  /** Corruption that LevelDB found during compaction, or null. Reopening does not fix it. */
  get damage(): StoreDamaged | null {
    return this.#failure instanceof StoreDamaged ? this.#failure : null;
  }

  /**
   * Writes an atomic batch, durable and readable on resolve. Rejects with `WriteFailed` or `StoreDamaged`, as do all
   * later writes.
   */
  async write(steps: readonly BatchOperation[]): Promise<void> {
    await this.writeAhead(steps);
    await this.flush();
  }

  /** Writes an atomic batch durably to the journal. Await `flush` before reading it from the database. */
  writeAhead(steps: readonly BatchOperation[]): Promise<void> {
    return this.#enqueue(() => this.#write(steps));
  }

  /**
   * Writes an atomic batch whose loss is harmless, without numbering or syncing it. Ordered after earlier writes; fails
   * like `write`.
   */
  writeUnsynced(steps: readonly BatchOperation[]): Promise<void> {
    return this.#enqueue(() => this.#flush(steps));
  }

  /** Flushes all journaled batches to LevelDB. Rejects with `WriteFailed`. */
  flush(): Promise<void> {
    return this.#flush([]);
  }

  /** Flushes to LevelDB, then erases the journal's contents. Fails like `write`. */
  clearJournal(): Promise<void> {
    return this.#enqueue(async () => {
      await this.#flush([]);
      await this.#journal.clear(this.#count);
    });
  }

  async idle(): Promise<void> {
    await this.#writeQueue;
    await this.#flushing;
  }

  /**
   * Replays the journal and accepts writes again after the database was reopened. Rejects with `StoreDamaged` like
   * `open`, or with `WriteFailed` if the replay cannot be written.
   */
  async reopened(): Promise<void> {
    try {
      await this.#replayJournal(await readGeneration(this.#db));
      this.#failure = null;
    } catch (error) {
      throw asStoreDamage(error) ?? new WriteFailed(error, { full: isDiskFullError(error) });
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#writeQueue;
    await this.flush().catch(() => undefined); // If the flush fails, the next open replays the journal.
    await this.#journal[Symbol.asyncDispose]();
  }

  /** Replays this generation's journal records that the database lacks, then starts a new generation. */
  async #replayJournal(generation: JournalGeneration | null): Promise<void> {
    const db = this.#db;
    const flushedCount = await readBatchCount(db);
    if ((await this.#journal.newestGeneration()) > (generation?.number ?? 0))
      throw lostWritesError(flushedCount, null);
    const records = generation === null ? [] : await this.#journal.records(generation);
    const missing = records.filter(({ number }) => number > flushedCount);
    const count = missing.at(-1)?.number ?? flushedCount;
    const steps: BatchOperation[] = [];
    for (const [i, record] of missing.entries()) {
      if (record.steps === null || record.number !== flushedCount + 1 + i)
        throw lostWritesError(flushedCount, count);
      steps.push(...record.steps);
    }
    const next: JournalGeneration = {
      number: (generation?.number ?? 0) + 1,
      key: randomBytes(8).toString("hex"),
    };
    steps.push({ type: "put", key: KEYS.life, value: encodeRecord(JSON.stringify(next)) });
    await db.batch([...steps, ...countSteps(flushedCount, count)], { sync: true });
    await this.#journal.begin(next, count);
    this.#count = count;
    this.#flushedCount = count;
    this.#clearUnflushed();
  }

  #enqueue(write: () => Promise<void>): Promise<void> {
    // Start synchronously if no write is pending, so that the I/O overlaps the caller's next work.
    const turn =
      this.#pendingWrites === 0 ? this.#attempt(write) : this.#writeQueue.then(() => this.#attempt(write));
    const ended = (): void => {
      this.#pendingWrites -= 1;
    };
    this.#pendingWrites += 1;
    this.#writeQueue = turn.then(ended, ended);
    return turn;
  }

  async #attempt(write: () => Promise<void>): Promise<void> {
    if (this.#failure !== null) throw this.#failure;
    try {
      await write();
    } catch (error) {
      throw this.#failed(error);
    }
  }

  #failed(error: unknown): WriteFailed | StoreDamaged {
    this.#failure ??= asStoreDamage(error) ?? new WriteFailed(error, { full: isDiskFullError(error) });
    return this.#failure;
  }

  async #write(steps: readonly BatchOperation[]): Promise<void> {
    const journal = this.#journal;
    const number = this.#count + 1;
    const bytes = bytesOf(steps);
    if (bytes > JOURNALED_BYTES_MAX) {
      await this.#flush(steps, number);
      this.#count = number;
      await journal.append(number, null);
      return;
    }
    // Flush first if this append would overwrite the journal's other half while it holds unflushed batches.
    if (!journal.hasSpaceFor(steps) && journal.lastInOtherHalf > this.#flushedCount) await this.flush();
    await journal.append(number, steps);
    this.#count = number;
    for (const step of steps) this.#unflushed.set(step.key, step.type === "put" ? step.value : null);
    this.#unflushedBytes += bytes;
    this.#unflushedBatches += 1;
    if (this.#unflushedBytes < FLUSH_BYTES && this.#unflushedBatches < FLUSH_BATCHES) return;
    const flushed = this.flush();
    if (this.#unflushedBytes >= UNFLUSHED_BYTES_MAX) await flushed;
    else flushed.catch(() => undefined); // The next write reports a failed LevelDB flush.
  }

  /** Queues a LevelDB flush of the journaled changes, then of the batch `steps`, numbered `number` if given. */
  #flush(steps: readonly BatchOperation[], number?: number): Promise<void> {
    // `#flushedCount` can exceed `#count`, because a large batch reaches LevelDB before it is counted.
    const flushed = this.#flushing.then(() =>
      this.#flushNow(steps, number ?? Math.max(this.#count, this.#flushedCount)),
    );
    this.#flushing = flushed.catch(() => undefined);
    return flushed;
  }

  async #flushNow(steps: readonly BatchOperation[], number: number): Promise<void> {
    if (this.#failure !== null) throw this.#failure;
    const batch: BatchOperation[] = [];
    for (const [key, value] of this.#unflushed)
      batch.push(value === null ? { type: "del", key } : { type: "put", key, value });
    this.#clearUnflushed();
    batch.push(...steps);
    const counted = number !== this.#flushedCount;
    if (counted) batch.push(...countSteps(this.#flushedCount, number));
    if (batch.length === 0) return;
    try {
      await this.#db.batch(batch, { sync: counted });
    } catch (error) {
      throw this.#failed(error);
    }
    this.#flushedCount = number;
  }

  #clearUnflushed(): void {
    this.#unflushed = new Map();
    this.#unflushedBytes = 0;
    this.#unflushedBatches = 0;
  }
}

/** Returns whether the error means a full disk. LevelDB provides only the OS message, not the errno. */
export function isDiskFullError(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  const code = errorCode(error);
  return (
    code === "ENOSPC" ||
    code === "EDQUOT" ||
    /No space left on device|Disk quota exceeded/.test(error.message)
  );
}

function countSteps(from: number, to: number): BatchOperation[] {
  const put: BatchOperation = { type: "put", key: numberedKey(KEYS.written, to), value: EMPTY };
  return from === to ? [put] : [{ type: "del", key: numberedKey(KEYS.written, from) }, put];
}

/** Returns the number of the last batch in the database. Throws `StoreDamaged` if there is a gap. */
async function readBatchCount(db: Database): Promise<number> {
  const keys = await db.keys({ ...prefixRange(KEYS.written), limit: 2 }).all();
  const counts = keys.map((key) => parseKeyNumber(KEYS.written, key) ?? 0);
  const [count = 0, more] = counts;
  if (more !== undefined) throw lostWritesError(count, more);
  return count;
}

/** Creates the error for write batches that the store lost. `of` is the expected count, or null if unknown. */
function lostWritesError(flushedCount: number, of: number | null): StoreDamaged {
  const counted = of === null ? `${flushedCount} remain` : `${flushedCount} of ${of} remain without a gap`;
  return new StoreDamaged(`the registry store lost writes that were on disk (${counted})`, REJOIN_ADVICE);
}

async function readGeneration(db: Database): Promise<JournalGeneration | null> {
  const record = await db.get(KEYS.life);
  return record === undefined
    ? null
    : decodeJsonRecord(record, GenerationRecord, "the store's journal generation");
}

async function openJournal(path: string, generation: JournalGeneration | null): Promise<Journal> {
  try {
    const journal = await Journal.open(path);
    if (journal !== null) return journal;
    if (generation === null) return await Journal.create(path);
  } catch (error) {
    if (isDiskFullError(error)) throw error;
    throw pathError(path, error);
  }
  throw new StoreDamaged(`the store's journal ${path} is missing`, REJOIN_ADVICE);
}
