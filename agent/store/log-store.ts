import { Type, type Static } from "typebox";

import { checkerOf } from "#shared/lib/checker.ts";
import type { CountedWrites } from "./counted-writes.ts";
import type { Database, Step, View } from "./database.ts";
import { CHAIN_START, checkLink, indexOf, readEntry, sealEntry, type LinkedEntry } from "./entry-record.ts";
import { KEYS, numbered, under } from "./keys.ts";
import { REJOIN_ADVICE, hashOf, openJson, openRecord, sealRecord } from "./record.ts";
import type { Log } from "#agent/ports/log.ts";
import { StoreDamaged, type LogStore } from "#agent/ports/store.ts";
import type { Entry } from "#shared/consensus/messages.ts";
import type { HardState } from "#shared/consensus/ready.ts";
import { assert } from "#shared/lib/assert.ts";

const Count = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER });
const HardStateRecord = checkerOf(
  Type.Object({ term: Count, vote: Type.Union([Type.String(), Type.Null()]), commit: Count }),
);
const FRESH: HardState = { term: 0, vote: null, commit: 0 };

const Anchor = Type.Object({ index: Count, hash: Type.String({ pattern: "^[0-9a-f]{8}$" }) });
/** Start of the log's hash chain: the last compacted entry, or `CHAIN_START` for a new log. */
type Anchor = Static<typeof Anchor>;
const AnchorRecord = checkerOf(Anchor);

/** Maximum bytes and entries per read. */
const READ_BYTES = 1024 * 1024;
const READ_ENTRIES = 1000;
/** Entries deleted per batch; small because a synced write may have to wait for one. */
const FORGET_ENTRIES = 512;

/** First and last entry on disk, and the hash of the last. */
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
  /** Indexes of trailing records that fail their checksum. */
  readonly torn: readonly number[];
  /** Hash of the last entry. */
  readonly hash: string;
}

/**
 * Stores the Raft log in LevelDB: one hash-chained record per entry (agent/store/entry-record.ts), the chain's anchor,
 * and the hard state, which is written in the same batch as the entries. Appends and resets are sequential; compaction
 * may run concurrently.
 *
 * A non-empty log always has an anchor: the first append writes it, and compaction advances it before deleting. Entries
 * at or below it are left over from an interrupted compaction.
 */
export class LevelLogStore implements LogStore {
  readonly #db: Database;
  readonly #writes: CountedWrites;
  readonly #log: Log;
  /** Cached range of stored entries: null if the log is empty, undefined until loaded. */
  #extent: Extent | null | undefined;

  constructor(deps: { readonly db: Database; readonly writes: CountedWrites; readonly log: Log }) {
    this.#db = deps.db;
    this.#writes = deps.writes;
    this.#log = deps.log;
  }

  async load(): Promise<{ hardState: HardState; entries: Entry[]; cut: number }> {
    await this.#writes.settled();
    const { hardState, anchor, entries, torn, hash } = await this.#scan({});
    if (anchor !== null) await this.#forget(0, anchor.index);
    if (torn.length > 0) await this.#cutTail(torn);
    const [first] = entries;
    this.#extent =
      first === undefined ? null : { first: first.index, last: first.index + entries.length - 1, hash };
    return { hardState, entries, cut: torn.length };
  }

  /** Read-only variant of `load`, safe during writes. A torn tail is skipped but not deleted. */
  async read(view: View): Promise<{ hardState: HardState; entries: Entry[] }> {
    const { hardState, entries } = await this.#scan(view);
    return { hardState, entries };
  }

  async append(batch: Parameters<LogStore["append"]>[0]): Promise<void> {
    const steps: Step[] = [];
    const before = this.#extent === undefined ? await this.#known() : this.#extent;
    let extent = before;
    if (batch.truncateFrom !== null && before !== null && batch.truncateFrom <= before.last) {
      for (let index = batch.truncateFrom; index <= before.last; index += 1) {
        steps.push({ type: "del", key: numbered(KEYS.entry, index) });
      }
      const last = batch.truncateFrom - 1;
      extent = last < before.first ? null : { ...before, last, hash: await this.#hashAt(last) };
    }
    for (const entry of batch.entries) {
      const { index } = entry;
      assert(extent === null || index === extent.last + 1, "the log on disk has no gap and no overlap");
      if (extent === null) steps.push(anchorStep({ index: index - 1, hash: CHAIN_START }));
      const { record, hash }: { record: Buffer; hash: string } = sealEntry(
        entry,
        extent?.hash ?? CHAIN_START,
      );
      steps.push({ type: "put", key: numbered(KEYS.entry, index), value: record });
      extent = { first: extent?.first ?? index, last: index, hash };
    }
    if (batch.hardState !== null) steps.push(hardStateStep(batch.hardState));
    if (steps.length === 0) return;
    await (batch.sync ? this.#writes.ahead(steps) : this.#writes.aside(steps));
    this.#extent = this.#sinceForgotten(before, extent);
  }

  async compact(upTo: number): Promise<void> {
    const extent = await this.#known();
    if (extent === null || upTo < extent.first) return;
    const index = Math.min(upTo, extent.last);
    // Sync the anchor before the unsynced deletes, or a power loss could persist the deletes without it.
    await this.#writes.write([anchorStep({ index, hash: await this.#hashAt(index) })]);
    await this.#forget(extent.first, index);
    // Concurrent appends may have moved the end of the log, so read the range again.
    const now = await this.#known();
    if (now !== null) this.#extent = index >= now.last ? null : { ...now, first: index + 1 };
  }

  async reset(hardState: HardState): Promise<void> {
    await this.#writes.settled();
    const keys = await this.#db.keys(under(KEYS.entry)).all();
    const steps: Step[] = [...keys, KEYS.anchor].map((key) => ({ type: "del", key }));
    await this.#writes.write([...steps, hardStateStep(hardState)]);
    this.#extent = null;
  }

  /** Discards the cached log range after the database was modified externally. */
  forgotten(): void {
    this.#extent = undefined;
  }

  /** Returns the log range after an append, allowing for a concurrent compaction that moved its start. */
  #sinceForgotten(before: Extent | null, after: Extent | null): Extent | null {
    const now = this.#extent;
    if (after === null || before === null || now === null || now === undefined) return after;
    return after.first === before.first ? { ...after, first: now.first } : after;
  }

  async #known(): Promise<Extent | null> {
    if (this.#extent !== undefined) return this.#extent;
    await this.#writes.settled();
    const [key] = await this.#db.keys({ ...under(KEYS.entry), limit: 1, reverse: true }).all();
    const anchor = await this.#anchor();
    const last = key === undefined ? 0 : indexOf(key);
    if (key !== undefined && anchor === null) throw noAnchor();
    this.#extent =
      key === undefined || anchor === null || last <= anchor.index
        ? null
        : { first: anchor.index + 1, last, hash: await this.#hashAt(last) };
    return this.#extent;
  }

  async #anchor(view: View = {}): Promise<Anchor | null> {
    const record = await this.#db.get(KEYS.anchor, view);
    return record === undefined ? null : openJson(record, AnchorRecord, "the log's beginning");
  }

  async #scan(view: View): Promise<Scanned> {
    const record = await this.#db.get(KEYS.hardState, view);
    const hardState = record === undefined ? FRESH : openJson(record, HardStateRecord, "term and vote");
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
      throw new StoreDamaged("the log has entries but no record of term and vote", REJOIN_ADVICE);
    }
    // Never truncate a corrupt committed entry: that could silently lose an acknowledged write.
    if (torn[0] !== undefined && torn[0] <= hardState.commit) throw failsChecksum(torn[0]);
    return { hardState, anchor, entries, torn, hash: last?.hash ?? CHAIN_START };
  }

  async #hashAt(index: number): Promise<string> {
    await this.#writes.settled();
    const record = await this.#db.get(numbered(KEYS.entry, index));
    if (record === undefined) throw new StoreDamaged(`the log entry ${index} is missing`, REJOIN_ADVICE);
    if (openRecord(record) === null) throw failsChecksum(index);
    return hashOf(record);
  }

  /** Index and record of each entry in order. */
  async *#read(from: number, view: View): AsyncGenerator<[number, LinkedEntry | "torn"]> {
    const range = { ...under(KEYS.entry), gte: numbered(KEYS.entry, from) };
    await using records = this.#db.iterator({ ...range, ...view, highWaterMarkBytes: READ_BYTES });
    for (
      let some = await records.nextv(READ_ENTRIES);
      some.length > 0;
      some = await records.nextv(READ_ENTRIES)
    ) {
      for (const [key, value] of some) {
        const index = indexOf(key);
        yield [index, readEntry(index, value)];
      }
    }
  }

  /** Removes entries in small batches, from the oldest on. */
  async #forget(from: number, upTo: number): Promise<void> {
    const range = { gte: numbered(KEYS.entry, from), lte: numbered(KEYS.entry, upTo) };
    const keys = await this.#db.keys(range).all();
    for (let at = 0; at < keys.length; at += FORGET_ENTRIES) {
      const steps = keys.slice(at, at + FORGET_ENTRIES).map((key) => ({ type: "del" as const, key }));
      await this.#writes.aside(steps);
    }
  }

  /** Deletes torn records from the end of the log. */
  async #cutTail(torn: readonly number[]): Promise<void> {
    this.#log.warn({ from: torn[0], entries: torn.length }, "truncated a torn log tail");
    await this.#writes.write(torn.map((index) => ({ type: "del", key: numbered(KEYS.entry, index) })));
  }
}

export function hardStateStep({ term, vote, commit }: HardState): Step {
  return { type: "put", key: KEYS.hardState, value: sealRecord(JSON.stringify({ term, vote, commit })) };
}

/** Returns the operation that stores the hash chain's anchor. Also used by agent/store/format-2.ts. */
export function anchorStep(anchor: Anchor): Step {
  return { type: "put", key: KEYS.anchor, value: sealRecord(JSON.stringify(anchor)) };
}

function failsChecksum(index: number): StoreDamaged {
  return new StoreDamaged(`the log entry ${index} fails its checksum`, REJOIN_ADVICE);
}

function noAnchor(): StoreDamaged {
  return new StoreDamaged("the log has entries but no record of where it begins", REJOIN_ADVICE);
}
