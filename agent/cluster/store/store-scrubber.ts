import type { Database } from "./leveldb.ts";
import { checkLink, indexOf, readEntry } from "./log-entry-record.ts";
import { FileScrub } from "./file-scrubber.ts";
import { KEYS, numberedKey, prefixRange } from "./key-layout.ts";
import { REJOIN_ADVICE, decodeRecord } from "./checksummed-record.ts";
import { failsChecksum } from "./raft-log-store.ts";
import type { LevelSnapshotStore } from "./snapshot-store.ts";
import { StoreDamaged } from "#agent/ports/cluster-stores.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

/** Log entries and bytes per scrub call. A log of 8,192 entries takes seven calls, after five for the files. */
const ENTRIES = 1200;
const ENTRY_BYTES = 1024 * 1024;

const NONE_FINISHED = { files: false, entries: false, parts: false };

/**
 * Continuously re-reads stored data in small chunks, so that corruption is found while other members still have the
 * data, not at the next start. Two methods complement each other:
 *
 * - Records of the log and newest snapshot are checked through LevelDB (checksum, chain, parts). LevelDB may serve them
 *   from its memtable (4 MiB) or cache (8 MiB), so this finds corrupt tables and buggy writes, but not a flipped bit in
 *   its write-ahead log.
 * - Files are compared with their first read, made within a minute of writing. This finds any later change, including
 *   in the write-ahead log.
 *
 * Each pass reads the files first: LevelDB memory-maps tables, so an unreadable block would cause SIGBUS instead of an
 * ordinary error.
 *
 * Not detected: corruption before the first read of data still served from memory (the batch counter catches it at the
 * next start), and a bad sector under a page in the kernel's cache. Served data is correct meanwhile, and the damage is
 * found once the page is written back or evicted.
 */
export class Scrub {
  readonly #db: Database;
  readonly #snapshots: LevelSnapshotStore;
  readonly #files: FileScrub;
  /** Key of the last verified log entry, or null to start from the beginning. */
  #cursor: string | null = null;
  #part = 0;
  /** Which kinds of stored data have been fully verified in this scrub pass. */
  #finished = { ...NONE_FINISHED };

  constructor(
    deps: { readonly db: Database; readonly snapshots: LevelSnapshotStore },
    options: { readonly dir: string },
  ) {
    this.#db = deps.db;
    this.#snapshots = deps.snapshots;
    this.#files = new FileScrub(options);
  }

  reset(): void {
    this.#files.reset();
    this.#cursor = null;
    this.#part = 0;
    this.#finished = { ...NONE_FINISHED };
  }

  /** Whether the last scrub call completed a pass over all stored data. */
  get roundIsOver(): boolean {
    const { files, entries, parts } = this.#finished;
    return files && entries && parts;
  }

  /** Scrubs the next chunk of the store and returns any damage. Null if it is intact or LevelDB is closed. */
  async next(): Promise<StoreDamaged | null> {
    if (this.roundIsOver) this.#finished = { ...NONE_FINISHED };
    const finished = this.#finished;
    try {
      if (!finished.files) {
        await this.#files.next();
        finished.files = this.#files.passIsOver;
        if (!finished.files) return null;
      }
      await this.#verifyEntries();
      finished.entries ||= this.#cursor === null;
      this.#part = (await this.#snapshots.check(this.#part)) ?? 0;
      finished.parts ||= this.#part === 0;
      return null;
    } catch (error) {
      if (error instanceof StoreDamaged) return error;
      if (this.#db.status !== "open") return null;
      return new StoreDamaged(`the registry store cannot be read (${errorMessage(error)})`, REJOIN_ADVICE);
    }
  }

  /** Verifies more of the log's hash chain. The last verified entry may since have been replaced or compacted. */
  async #verifyEntries(): Promise<void> {
    const range = { ...prefixRange(KEYS.entry), ...(this.#cursor === null ? {} : { gte: this.#cursor }) };
    await using records = this.#db.iterator({ ...range, fillCache: false, highWaterMarkBytes: ENTRY_BYTES });
    let last: { index: number; hash: string } | null = null;
    const batch = await records.nextv(ENTRIES);
    for (const [key, record] of batch) {
      const index = indexOf(key);
      const read = readEntry(index, record);
      if (read === "torn") throw failsChecksum(index);
      if (last !== null) checkLink(read, last);
      last = { index, hash: read.hash };
    }
    this.#cursor = last !== null && batch.length > 1 ? numberedKey(KEYS.entry, last.index) : null;
    if (this.#cursor === null) await this.#verifySingletons();
  }

  async #verifySingletons(): Promise<void> {
    for (const key of [KEYS.hardState, KEYS.anchor, KEYS.host, KEYS.cluster, KEYS.bootstrap]) {
      const record = await this.#db.get(key);
      if (record !== undefined && decodeRecord(record) === null) {
        throw new StoreDamaged(`the record ${key} fails its checksum`, REJOIN_ADVICE);
      }
    }
  }
}
