import { randomBytes } from "node:crypto";

import { Type } from "typebox";

import { checkerOf } from "#shared/lib/checker.ts";
import { damageIn, type Database, type Step } from "./database.ts";
import { bytesOf, Journal, JOURNALED_BYTES_MAX, type Life } from "./journal.ts";
import { KEYS, numberIn, numbered, under } from "./keys.ts";
import { REJOIN_ADVICE, openJson, sealRecord } from "./record.ts";
import { StoreDamaged, WriteFailed } from "#agent/ports/store.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorCode } from "#shared/lib/error-code.ts";

// Writes that must be durable before they are acknowledged go to the journal (agent/store/journal.ts) first and are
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

const NOTHING = Buffer.alloc(0);
/** Number of unflushed batches, or of unflushed bytes, that triggers a flush to LevelDB. */
const AHEAD_BATCHES = 64;
const AHEAD_BYTES = 128 * 1024;
/** Unflushed bytes at which writers block until the flush completes. */
const AHEAD_BYTES_MAX = 1024 * 1024;

const LifeRecord = checkerOf(
  Type.Object({ number: Type.Integer({ minimum: 1 }), key: Type.String({ pattern: "^[0-9a-f]{16}$" }) }),
);

/**
 * Adds batch counter 0 if there is no counter, and returns whether it did. The database must then be reopened to move
 * the key from LevelDB's log into a table; otherwise damage at the start of the log could drop it along with batches.
 */
export async function beginCount(db: Database): Promise<boolean> {
  const keys = await db.keys({ ...under(KEYS.written), limit: 1 }).all();
  if (keys.length > 0) return false;
  await db.put(numbered(KEYS.written, 0), NOTHING, { sync: true });
  return true;
}

/**
 * Serializes all database writes, and numbers the batches that consensus relies on so that a lost one is detected.
 *
 * After one failed write, all later writes fail. LevelDB may have left a partial record in its log, and would report
 * the next write as durable but drop it on the next open.
 */
export class CountedWrites implements AsyncDisposable {
  readonly #db: Database;
  readonly #journal: Journal;
  /** Number of the last durable batch. */
  #count = 0;
  /** Journaled changes not yet flushed to LevelDB; null marks a deleted key. */
  #ahead = new Map<string, Uint8Array | null>();
  #aheadBytes = 0;
  #aheadBatches = 0;
  /** Number of the last batch that is durable in LevelDB. */
  #held = 0;
  #telling: Promise<void> = Promise.resolve();
  #turn: Promise<unknown> = Promise.resolve();
  #underWay = 0;
  #failure: WriteFailed | StoreDamaged | null = null;

  private constructor(db: Database, journal: Journal) {
    this.#db = db;
    this.#journal = journal;
  }

  /**
   * Opens the journal at `path` and replays it. Requires `initBatchCounter`. Rejects with `StoreDamaged` if batches are
   * lost.
   */
  static async open(db: Database, path: string): Promise<CountedWrites> {
    const life = await lifeOf(db);
    const journal = await openJournal(path, life);
    const writes = new CountedWrites(db, journal);
    try {
      await writes.#begin(life);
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
  async write(steps: readonly Step[]): Promise<void> {
    await this.ahead(steps);
    await this.settled();
  }

  /** Writes an atomic batch durably to the journal. Await `flush` before reading it from the database. */
  ahead(steps: readonly Step[]): Promise<void> {
    return this.#inTurn(() => this.#write(steps));
  }

  /**
   * Writes an atomic batch whose loss is harmless, without numbering or syncing it. Ordered after earlier writes; fails
   * like `write`.
   */
  aside(steps: readonly Step[]): Promise<void> {
    return this.#inTurn(() => this.#tell(steps));
  }

  /** Flushes all journaled batches to LevelDB. Rejects with `WriteFailed`. */
  settled(): Promise<void> {
    return this.#tell([]);
  }

  /** Flushes to LevelDB, then erases the journal's contents. Fails like `write`. */
  clearJournal(): Promise<void> {
    return this.#inTurn(async () => {
      await this.#tell([]);
      await this.#journal.clear(this.#count);
    });
  }

  /** Resolves when no write is under way. */
  async idle(): Promise<void> {
    await this.#turn;
    await this.#telling;
  }

  /**
   * Replays the journal and accepts writes again after the database was reopened. Rejects with `StoreDamaged` like
   * `open`, or with `WriteFailed` if the replay cannot be written.
   */
  async reopened(): Promise<void> {
    try {
      await this.#begin(await lifeOf(this.#db));
      this.#failure = null;
    } catch (error) {
      throw damageIn(error) ?? new WriteFailed(error, { full: saysFull(error) });
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#turn;
    await this.settled().catch(() => undefined); // If the flush fails, the next open replays the journal.
    await this.#journal[Symbol.asyncDispose]();
  }

  /** Replays this generation's journal records that the database lacks, then starts a new generation. */
  async #begin(life: Life | null): Promise<void> {
    const db = this.#db;
    const held = await countOf(db);
    if ((await this.#journal.newestLife()) > (life?.number ?? 0)) throw lost(held, null);
    const records = life === null ? [] : await this.#journal.records(life);
    const missing = records.filter(({ number }) => number > held);
    const count = missing.at(-1)?.number ?? held;
    const steps: Step[] = [];
    for (const [i, record] of missing.entries()) {
      if (record.steps === null || record.number !== held + 1 + i) throw lost(held, count);
      steps.push(...record.steps);
    }
    const next: Life = { number: (life?.number ?? 0) + 1, key: randomBytes(8).toString("hex") };
    steps.push({ type: "put", key: KEYS.life, value: sealRecord(JSON.stringify(next)) });
    await db.batch([...steps, ...countSteps(held, count)], { sync: true });
    await this.#journal.begin(next, count);
    this.#count = count;
    this.#held = count;
    this.#forgetAhead();
  }

  #inTurn(write: () => Promise<void>): Promise<void> {
    // Start synchronously if no write is pending, so that the I/O overlaps the caller's next work.
    const turn = this.#underWay === 0 ? this.#attempt(write) : this.#turn.then(() => this.#attempt(write));
    const ended = (): void => {
      this.#underWay -= 1;
    };
    this.#underWay += 1;
    this.#turn = turn.then(ended, ended);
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
    this.#failure ??= damageIn(error) ?? new WriteFailed(error, { full: saysFull(error) });
    return this.#failure;
  }

  async #write(steps: readonly Step[]): Promise<void> {
    const journal = this.#journal;
    const number = this.#count + 1;
    const bytes = bytesOf(steps);
    if (bytes > JOURNALED_BYTES_MAX) {
      await this.#tell(steps, number);
      this.#count = number;
      await journal.append(number, null);
      return;
    }
    // Flush first if this append would overwrite the journal's other half while it holds unflushed batches.
    if (!journal.takes(steps) && journal.behind > this.#held) await this.settled();
    await journal.append(number, steps);
    this.#count = number;
    for (const step of steps) this.#ahead.set(step.key, step.type === "put" ? step.value : null);
    this.#aheadBytes += bytes;
    this.#aheadBatches += 1;
    if (this.#aheadBytes < AHEAD_BYTES && this.#aheadBatches < AHEAD_BATCHES) return;
    const told = this.settled();
    if (this.#aheadBytes >= AHEAD_BYTES_MAX) await told;
    else told.catch(() => undefined); // The next write reports a failed flush.
  }

  /** Queues a flush of the journaled changes followed by `steps`. If given, `number` is the batch number of `steps`. */
  #tell(steps: readonly Step[], number?: number): Promise<void> {
    // `#flushedCount` can exceed `#count`, because a large batch reaches LevelDB before it is counted.
    const told = this.#telling.then(() => this.#tellNow(steps, number ?? Math.max(this.#count, this.#held)));
    this.#telling = told.catch(() => undefined);
    return told;
  }

  async #tellNow(steps: readonly Step[], number: number): Promise<void> {
    if (this.#failure !== null) throw this.#failure;
    const batch: Step[] = [];
    for (const [key, value] of this.#ahead)
      batch.push(value === null ? { type: "del", key } : { type: "put", key, value });
    this.#forgetAhead();
    batch.push(...steps);
    const counted = number !== this.#held;
    if (counted) batch.push(...countSteps(this.#held, number));
    if (batch.length === 0) return;
    try {
      await this.#db.batch(batch, { sync: counted });
    } catch (error) {
      throw this.#failed(error);
    }
    this.#held = number;
  }

  #forgetAhead(): void {
    this.#ahead = new Map();
    this.#aheadBytes = 0;
    this.#aheadBatches = 0;
  }
}

/** Returns whether the error means a full disk. LevelDB provides only the OS message, not the errno. */
export function saysFull(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  const code = errorCode(error);
  return (
    code === "ENOSPC" ||
    code === "EDQUOT" ||
    /No space left on device|Disk quota exceeded/.test(error.message)
  );
}

function countSteps(from: number, to: number): Step[] {
  const put: Step = { type: "put", key: numbered(KEYS.written, to), value: NOTHING };
  return from === to ? [put] : [{ type: "del", key: numbered(KEYS.written, from) }, put];
}

/** Returns the number of the last batch in the database. Throws `StoreDamaged` if there is a gap. */
export async function countOf(db: Database): Promise<number> {
  const keys = await db.keys({ ...under(KEYS.written), limit: 2 }).all();
  const counts = keys.map((key) => numberIn(KEYS.written, key) ?? 0);
  const [count = 0, more] = counts;
  if (more !== undefined) throw lost(count, more);
  return count;
}

/** Creates the error for lost batches. `of` is the expected batch count, or null if unknown. */
export function lost(held: number, of: number | null): StoreDamaged {
  const counted = of === null ? `${held} are there` : `${held} of ${of} are there without a gap`;
  return new StoreDamaged(`the database lost writes that were on disk (${counted})`, REJOIN_ADVICE);
}

async function lifeOf(db: Database): Promise<Life | null> {
  const record = await db.get(KEYS.life);
  return record === undefined ? null : openJson(record, LifeRecord, "the store's openings");
}

async function openJournal(path: string, life: Life | null): Promise<Journal> {
  try {
    const journal = await Journal.open(path);
    if (journal !== null) return journal;
    if (life === null) return await Journal.create(path);
  } catch (error) {
    if (saysFull(error)) throw error;
    throw new AppError("path_error", { path, cause: (error as Error).message });
  }
  throw new StoreDamaged(`the store's journal ${path} is missing`, REJOIN_ADVICE);
}
