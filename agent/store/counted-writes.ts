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

// What must be on the disk before anybody is answered goes into the journal first (journal.ts), and some time later into the database, by
// the handful. An opening makes good what the database lacks. The database syncs each of these handfuls, too: when it begins a new file for its own
// log, a later sync does not cover the old one, and a power cut could take something from the middle.
//
// LevelDB forgets without a word what stands behind a damaged byte of its own write-ahead log, and has no setting that Node can
// reach to make it refuse. A vote that is gone so could elect two leaders. Therefore these batches are numbered:
//
// - Whatever brings the database up to number N adds the key N and removes the one before. When something from the middle is lost,
//   the key before it is never removed, and two are found. The first key lies outside the log, in a table, before anything is counted.
// - What is missing at the end is in the journal, without a gap from the database's number on, or it is damage.
// - A batch that is too large for the journal is synced in the database and only noted there.
// - Each opening begins a life, which database and journal both know by its number and a key. A database that is older than its
//   journal was put back from somewhere.

const NOTHING = Buffer.alloc(0);
/** What waits for the database: so many batches or bytes and it is told … */
const AHEAD_BATCHES = 64;
const AHEAD_BYTES = 128 * 1024;
/** … and with so many, writers wait for it. */
const AHEAD_BYTES_MAX = 1024 * 1024;

const LifeRecord = checkerOf(
  Type.Object({ number: Type.Integer({ minimum: 1 }), key: Type.String({ pattern: "^[0-9a-f]{16}$" }) }),
);

/**
 * Adds the key 0 to a database that counts nothing yet. True when it did: the database must then be opened anew, which
 * moves the key from the log into a table. Damage at the log's beginning could otherwise take the key along with batches.
 */
export async function beginCount(db: Database): Promise<boolean> {
  const keys = await db.keys({ ...under(KEYS.written), limit: 1 }).all();
  if (keys.length > 0) return false;
  await db.put(numbered(KEYS.written, 0), NOTHING, { sync: true });
  return true;
}

/**
 * Everything that is written to the database, one batch after the other. The batches that consensus relies on are numbered,
 * so that it is noticed when one of them is gone.
 *
 * After one failed write there is no other. LevelDB may have left half a record in its log; it would take a next one, call it
 * durable, and drop it together with the half at the next opening.
 */
export class CountedWrites implements AsyncDisposable {
  readonly #db: Database;
  readonly #journal: Journal;
  /** The number of the last batch that is on the disk. */
  #count = 0;
  /** What the journal has and the database was not told yet: null for a key that is removed. */
  #ahead = new Map<string, Uint8Array | null>();
  #aheadBytes = 0;
  #aheadBatches = 0;
  /** Up to which number the database holds all, on the disk. */
  #held = 0;
  #telling: Promise<void> = Promise.resolve();
  #turn: Promise<unknown> = Promise.resolve();
  /** Writes that have not ended. */
  #underWay = 0;
  #failure: WriteFailed | StoreDamaged | null = null;

  private constructor(db: Database, journal: Journal) {
    this.#db = db;
    this.#journal = journal;
  }

  /**
   * On a database whose count has begun; `path` is where the journal is. What the journal has is in the database when it resolves. Rejects
   * with StoreDamaged when batches are gone.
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

  /** The failed write after which there is no other until the database is opened anew; null while all is well. */
  get failure(): WriteFailed | null {
    return this.#failure instanceof WriteFailed ? this.#failure : null;
  }

  /** The same, when LevelDB found its files damaged while it merged them: then no opening helps. */
  get damage(): StoreDamaged | null {
    return this.#failure instanceof StoreDamaged ? this.#failure : null;
  }

  /** One atomic batch: on the disk and in the database when it resolves. Rejects with WriteFailed or StoreDamaged, as does everything after it. */
  async write(steps: readonly Step[]): Promise<void> {
    await this.ahead(steps);
    await this.settled();
  }

  /** One atomic batch, on the disk when it resolves: in the journal. Whoever wants to read it from the database waits for `settled`. */
  ahead(steps: readonly Step[]): Promise<void> {
    return this.#inTurn(() => this.#write(steps));
  }

  /** One atomic batch that is neither counted nor synced, since its loss does no harm. It comes after all before it. Fails like `write`. */
  aside(steps: readonly Step[]): Promise<void> {
    return this.#inTurn(() => this.#tell(steps));
  }

  /** Resolves when all that was on the disk before is in the database. Rejects with WriteFailed. */
  settled(): Promise<void> {
    return this.#tell([]);
  }

  /** Leaves nothing in the journal of what was written before. Fails like `write`. */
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
   * The database was closed and opened again. Writes are taken again when it resolves. Rejects with StoreDamaged, as `open` does, or with
   * WriteFailed when the disk does not take what is missing.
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
    await this.settled().catch(() => undefined); // The next opening makes it good.
    await this.#journal[Symbol.asyncDispose]();
  }

  /** Makes good what the database lacks since this life began, and begins a new one. */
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
    // At once where nothing is before it: the caller goes on to other work meanwhile.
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
    // The half of the journal that was left is written again from here on.
    if (!journal.takes(steps) && journal.behind > this.#held) await this.settled();
    await journal.append(number, steps);
    this.#count = number;
    for (const step of steps) this.#ahead.set(step.key, step.type === "put" ? step.value : null);
    this.#aheadBytes += bytes;
    this.#aheadBatches += 1;
    if (this.#aheadBytes < AHEAD_BYTES && this.#aheadBatches < AHEAD_BATCHES) return;
    const told = this.settled();
    if (this.#aheadBytes >= AHEAD_BYTES_MAX) await told;
    else told.catch(() => undefined); // The next write says so.
  }

  /** Brings the database up to the last number, then adds these steps; with a number they are the batch of that number. One after the other. */
  #tell(steps: readonly Step[], number?: number): Promise<void> {
    // A large batch is in the database before it counts as written.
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

/** Whether the disk had no room. LevelDB passes on the system's words and no number. */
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

/** Up to which number the database holds all. */
export async function countOf(db: Database): Promise<number> {
  const keys = await db.keys({ ...under(KEYS.written), limit: 2 }).all();
  const counts = keys.map((key) => numberIn(KEYS.written, key) ?? 0);
  const [count = 0, more] = counts;
  if (more !== undefined) throw lost(count, more);
  return count;
}

/** `of`: how many there should be, where that is known. */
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
