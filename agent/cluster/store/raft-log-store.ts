import { Type, type Static } from "typebox";

import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import type { JournaledWriter } from "./journaled-writer.ts";
import type { Database, BatchOperation, ReadView } from "./leveldb.ts";
import {
  CHAIN_START,
  checkLink,
  indexOf,
  readEntry,
  encodeEntry,
  type LinkedEntry,
} from "./log-entry-record.ts";
import { KEYS, numberedKey, prefixRange } from "./key-layout.ts";
import { REJOIN_ADVICE, hashOf, decodeJsonRecord, decodeRecord, encodeRecord } from "./checksummed-record.ts";
import type { Log } from "#agent/ports/log.ts";
import { StoreDamaged, type LogStore } from "#agent/ports/cluster-stores.ts";
import type { Entry } from "#shared/cluster/consensus/raft-messages.ts";
import type { HardState } from "#shared/cluster/consensus/raft-interface.ts";
import { assert } from "#shared/lib/assert.ts";

const Count = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });
const HardStateRecord = lazyValidator(
  Type.Object({ term: Count, vote: Type.Union([Type.String(), Type.Null()]), commit: Count }),
);
const FRESH: HardState = { term: 0, vote: null, commit: 0 };

const Anchor = Type.Object({ index: Count, hash: Type.String({ pattern: "^[0-9a-f]{8}$" }) });
/** Start of the log's hash chain: the last compacted entry, or `CHAIN_START` for a new log. */
type Anchor = Static<typeof Anchor>;
const AnchorRecord = lazyValidator(Anchor);

const READ_BYTES = 1024 * 1024;
const READ_ENTRIES = 1000;
/** Log entries deleted per batch; small because a synced write may have to wait for a batch. */
const DELETE_BATCH_ENTRIES = 512;

/** Indexes of the first and last Raft log entry on disk, and the hash of the last. */
interface Extent {
  readonly first: number;
  readonly last: number;
  readonly hash: string;
}

/** The log as read from disk, excluding leftovers of a compaction. */
interface Scanned {
  readonly hardState: HardState;
  readonly anchor: Anchor | null;
  readonly entries: Entry[];
  /** Indexes of records at the end of the Raft log that fail their checksum. */
  readonly torn: readonly number[];
  /** Hash of the last Raft log entry. */
  readonly hash: string;
}

/**
 * Stores the Raft log in LevelDB: one hash-chained record per entry (agent/cluster/store/log-entry-record.ts), the chain's anchor,
 * and the hard state, which is written in the same batch as the entries. Appends and resets are sequential; compaction
 * may run concurrently.
 *
 * A non-empty log always has an anchor: the first append writes it, and compaction advances it before deleting. Entries
 * at or below it are left over from an interrupted compaction.
 */
export class LevelLogStore implements LogStore {
  readonly #db: Database;
  readonly #writes: JournaledWriter;
  readonly #log: Log;
  /** Cached range of stored entries: null if the log is empty, undefined until loaded. */
  #extent: Extent | null | undefined;

  constructor(deps: { readonly db: Database; readonly writes: JournaledWriter; readonly log: Log }) {
    this.#db = deps.db;
    this.#writes = deps.writes;
    this.#log = deps.log;
  }

  async load(): Promise<{ hardState: HardState; entries: Entry[]; cut: number }> {
    await this.#writes.flush();
    const { hardState, anchor, entries, torn, hash } = await this.#scan({});
    if (anchor !== null) await this.#deleteEntries(0, anchor.index);
    if (torn.length > 0) await this.#truncateTornTail(torn);
    const [first] = entries;
    this.#extent =
      first === undefined ? null : { first: first.index, last: first.index + entries.length - 1, hash };
    return { hardState, entries, cut: torn.length };
  }

  /** Reads the Raft log without changing it; safe during writes. A torn tail is skipped but not deleted. */
  async read(view: ReadView): Promise<{ hardState: HardState; entries: Entry[] }> {
    const { hardState, entries } = await this.#scan(view);
    return { hardState, entries };
  }

  async append(batch: Parameters<LogStore["append"]>[0]): Promise<void> {
    const steps: BatchOperation[] = [];
    const before = this.#extent === undefined ? await this.#loadExtent() : this.#extent;
    let extent = before;
    if (batch.truncateFrom !== null && before !== null && batch.truncateFrom <= before.last) {
      for (let index = batch.truncateFrom; index <= before.last; index += 1) {
        steps.push({ type: "del", key: numberedKey(KEYS.entry, index) });
      }
      const last = batch.truncateFrom - 1;
      extent = last < before.first ? null : { ...before, last, hash: await this.#hashAt(last) };
    }
    for (const entry of batch.entries) {
      const { index } = entry;
      assert(extent === null || index === extent.last + 1, "the log on disk has no gap and no overlap");
      if (extent === null) steps.push(anchorStep({ index: index - 1, hash: CHAIN_START }));
      const { record, hash }: { record: Buffer; hash: string } = encodeEntry(
        entry,
        extent?.hash ?? CHAIN_START,
      );
      steps.push({ type: "put", key: numberedKey(KEYS.entry, index), value: record });
      extent = { first: extent?.first ?? index, last: index, hash };
    }
    if (batch.hardState !== null) steps.push(hardStateStep(batch.hardState));
    if (steps.length === 0) return;
    await (batch.sync ? this.#writes.writeAhead(steps) : this.#writes.writeUnsynced(steps));
    this.#extent = this.#adjustForCompaction(before, extent);
  }

  async compact(upTo: number): Promise<void> {
    const extent = await this.#loadExtent();
    if (extent === null || upTo < extent.first) return;
    const index = Math.min(upTo, extent.last);
    // Sync the log's new start before the unsynced deletes, or a power loss could persist only the deletes.
    await this.#writes.write([anchorStep({ index, hash: await this.#hashAt(index) })]);
    await this.#deleteEntries(extent.first, index);
    // Concurrent appends may have moved the end of the log, so read the range again.
    const now = await this.#loadExtent();
    if (now !== null) this.#extent = index >= now.last ? null : { ...now, first: index + 1 };
  }

  async reset(hardState: HardState): Promise<void> {
    await this.#writes.flush();
    const keys = await this.#db.keys(prefixRange(KEYS.entry)).all();
    const steps: BatchOperation[] = [...keys, KEYS.anchor].map((key) => ({ type: "del", key }));
    await this.#writes.write([...steps, hardStateStep(hardState)]);
    this.#extent = null;
  }

  /** Discards the cached log range after the database was modified externally. */
  invalidateCache(): void {
    this.#extent = undefined;
  }

  /** Returns the log range after an append, allowing for a concurrent compaction that moved its start. */
  #adjustForCompaction(before: Extent | null, after: Extent | null): Extent | null {
    const now = this.#extent;
    if (after === null || before === null || now === null || now === undefined) return after;
    return after.first === before.first ? { ...after, first: now.first } : after;
  }

  async #loadExtent(): Promise<Extent | null> {
    if (this.#extent !== undefined) return this.#extent;
    await this.#writes.flush();
    const [key] = await this.#db.keys({ ...prefixRange(KEYS.entry), limit: 1, reverse: true }).all();
    const anchor = await this.#anchor();
    const last = key === undefined ? 0 : indexOf(key);
    if (key !== undefined && anchor === null) throw noAnchor();
    this.#extent =
      key === undefined || anchor === null || last <= anchor.index
        ? null
        : { first: anchor.index + 1, last, hash: await this.#hashAt(last) };
    return this.#extent;
  }

  async #anchor(view: ReadView = {}): Promise<Anchor | null> {
    const record = await this.#db.get(KEYS.anchor, view);
    return record === undefined ? null : decodeJsonRecord(record, AnchorRecord, "the log's beginning");
  }

  async #scan(view: ReadView): Promise<Scanned> {
    const record = await this.#db.get(KEYS.hardState, view);
    const hardState =
      record === undefined ? FRESH : decodeJsonRecord(record, HardStateRecord, "term and vote");
    const anchor = await this.#anchor(view);
    const entries: Entry[] = [];
    const torn: number[] = [];
    let last = anchor;
    for await (const [index, read] of this.#read(anchor === null ? 0 : anchor.index + 1, view)) {
      if (read === "torn") {
        torn.push(index);
        continue;
      }
      if (torn[0] !== undefined) throw failsChecksum(torn[0]);
      if (last === null) throw noAnchor();
      checkLink(read, last);
      entries.push(read.entry);
      last = { index, hash: read.hash };
    }
    if (record === undefined && entries.length > 0) {
      throw new StoreDamaged("the Raft log has entries but no record of term and vote", REJOIN_ADVICE);
    }
    // Never truncate a corrupt committed entry: that could silently lose an acknowledged write.
    if (torn[0] !== undefined && torn[0] <= hardState.commit) throw failsChecksum(torn[0]);
    return { hardState, anchor, entries, torn, hash: last?.hash ?? CHAIN_START };
  }

  async #hashAt(index: number): Promise<string> {
    await this.#writes.flush();
    const record = await this.#db.get(numberedKey(KEYS.entry, index));
    if (record === undefined) throw new StoreDamaged(`the log entry ${index} is missing`, REJOIN_ADVICE);
    if (decodeRecord(record) === null) throw failsChecksum(index);
    return hashOf(record);
  }

  async *#read(from: number, view: ReadView): AsyncGenerator<[number, LinkedEntry | "torn"]> {
    const range = { ...prefixRange(KEYS.entry), gte: numberedKey(KEYS.entry, from) };
    await using records = this.#db.iterator({ ...range, ...view, highWaterMarkBytes: READ_BYTES });
    for (;;) {
      const page = await records.nextv(READ_ENTRIES);
      if (page.length === 0) return;
      for (const [key, value] of page) {
        const index = indexOf(key);
        yield [index, readEntry(index, value)];
      }
    }
  }

  /** Deletes Raft log entries in small batches, oldest first. */
  async #deleteEntries(from: number, upTo: number): Promise<void> {
    const range = { gte: numberedKey(KEYS.entry, from), lte: numberedKey(KEYS.entry, upTo) };
    const keys = await this.#db.keys(range).all();
    for (let at = 0; at < keys.length; at += DELETE_BATCH_ENTRIES) {
      const steps = keys.slice(at, at + DELETE_BATCH_ENTRIES).map((key) => ({ type: "del" as const, key }));
      await this.#writes.writeUnsynced(steps);
    }
  }

  async #truncateTornTail(torn: readonly number[]): Promise<void> {
    this.#log.warn({ from: torn[0], entries: torn.length }, "truncated a torn log tail");
    await this.#writes.write(torn.map((index) => ({ type: "del", key: numberedKey(KEYS.entry, index) })));
  }
}

export function hardStateStep({ term, vote, commit }: HardState): BatchOperation {
  return { type: "put", key: KEYS.hardState, value: encodeRecord(JSON.stringify({ term, vote, commit })) };
}

function anchorStep(anchor: Anchor): BatchOperation {
  return { type: "put", key: KEYS.anchor, value: encodeRecord(JSON.stringify(anchor)) };
}

export function failsChecksum(index: number): StoreDamaged {
  return new StoreDamaged(`the log entry ${index} fails its checksum`, REJOIN_ADVICE);
}

function noAnchor(): StoreDamaged {
  return new StoreDamaged("the log has entries but no record of where it begins", REJOIN_ADVICE);
}
