import { assert } from "#shared/lib/assert.ts";

import type { Entry, SnapshotMeta } from "./raft-messages.ts";
import type { CoreStart } from "./raft-interface.ts";

/** Estimated wire size of an entry's index, term and kind, used for sizing batches. */
const ENTRY_OVERHEAD_BYTES = 64;
/** Maximum log entries in one batch: what the schema of an append message allows. */
const ENTRIES_PER_BATCH_MAX = 8192;

/** About how many bytes an entry takes on the wire. */
export function entryBytes(entry: Entry): number {
  return entry.data.length + ENTRY_OVERHEAD_BYTES;
}

/**
 * The in-memory Raft log, with its durable, committed, delivered and applied positions.
 *
 * Index `base + 1 + i` is at array position `i`. `base` is the last compacted index; its term is retained for log
 * matching (§5).
 *
 * Invariants: applied ≤ delivered ≤ min(commit, durable); base ≤ snapshot.index ≤ applied, except while a received
 * snapshot is pending; terms never decrease; committed entries are never truncated.
 */
export class RaftLog {
  #entries: Entry[];
  #base: number;
  /** Term of the last compacted entry. Null (unknown) after a restart with a log that starts before the snapshot. */
  #baseTerm: number | null;
  #snapshot: SnapshotMeta | null;
  #commit: number;
  #delivered: number;
  #applied: number;
  /** Last log index known to be on this host's disk. */
  #durable: number;
  /** Last log index of the batch that is being saved and is still valid; 0 when none is. */
  #saving = 0;
  /** Highest log index that the disk may hold, whether or not that entry is still valid. */
  #diskLast: number;
  #truncateFrom: number | null = null;
  #uncommittedBytes: number;

  constructor(start: CoreStart) {
    const { snapshot } = start;
    const retained = entriesMatchingSnapshot(start);
    const first = retained[0];
    this.#entries = retained;
    this.#snapshot = snapshot;
    this.#base = first === undefined ? (snapshot?.index ?? 0) : first.index - 1;
    this.#baseTerm = this.#base === 0 ? 0 : this.#base === snapshot?.index ? snapshot.term : null;
    assert(this.#base === 0 || snapshot !== null, "a log that does not begin at 1 has a snapshot");
    this.#durable = this.last;
    this.#diskLast = start.entries.at(-1)?.index ?? 0;
    if (retained.length < start.entries.length) this.#truncateFrom = start.entries[0]?.index ?? null;
    this.#applied = start.applied;
    this.#delivered = start.applied;
    this.#commit = Math.min(this.last, Math.max(start.hardState.commit, snapshot?.index ?? 0, start.applied));
    assert(this.#applied <= this.#commit, "the state machine holds nothing the log does not know");
    assert(this.#applied >= this.#base, "the entries after the applied index are retained");
    this.#uncommittedBytes = this.#bytes(this.#commit + 1, this.last);
  }

  get first(): number {
    return this.#base + 1;
  }

  get last(): number {
    return this.#base + this.#entries.length;
  }

  get lastTerm(): number {
    const term = this.termAt(this.last);
    assert(term !== null, "the term of the last index is known");
    return term;
  }

  get commit(): number {
    return this.#commit;
  }

  get applied(): number {
    return this.#applied;
  }

  get durable(): number {
    return this.#durable;
  }

  get uncommittedBytes(): number {
    return this.#uncommittedBytes;
  }

  #bytes(from: number, to: number): number {
    return this.slice(from, to).reduce((sum, entry) => sum + entryBytes(entry), 0);
  }

  get truncateFrom(): number | null {
    return this.#truncateFrom;
  }

  /** The newest snapshot on this disk (or about to be): what a follower that is too far behind is offered. */
  get snapshot(): SnapshotMeta | null {
    return this.#snapshot;
  }

  /** Term of the log entry at an index, including the last compacted one; null if unknown. Index 0 has term 0. */
  termAt(index: number): number | null {
    if (index === this.#base) return this.#baseTerm;
    return this.#entries[index - this.#base - 1]?.term ?? null;
  }

  /** Whether the given log is at least as up to date as this one (Raft paper §5.4.1, dissertation §3.6.1). */
  isUpToDate(lastIndex: number, lastTerm: number): boolean {
    return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.last);
  }

  append(entries: readonly Entry[]): void {
    for (const entry of entries) {
      assert(entry.index === this.last + 1, "entries are appended without a gap");
      this.#entries.push(entry);
      this.#uncommittedBytes += entryBytes(entry);
    }
  }

  /** Removes the log entry at this index and all later ones. */
  truncate(from: number): void {
    assert(from > this.#commit, "a committed entry is never removed");
    if (from > this.last) return;
    this.#uncommittedBytes -= this.#bytes(from, this.last);
    this.#entries.length = from - this.first;
    this.#durable = Math.min(this.#durable, from - 1);
    this.#saving = Math.min(this.#saving, from - 1);
    if (from <= this.#diskLast) this.#truncateFrom = Math.min(this.#truncateFrom ?? from, from);
  }

  /** Raises the commit index, never lowers it, and never beyond what is here. True if it moved. */
  commitTo(index: number): boolean {
    const next = Math.min(index, this.last);
    if (next <= this.#commit) return false;
    this.#uncommittedBytes -= this.#bytes(this.#commit + 1, next);
    this.#commit = next;
    return true;
  }

  /** Returns all log entries from one index to another, both included. */
  slice(from: number, to: number): Entry[] {
    assert(from >= this.first, "the entries asked for are retained");
    return this.#entries.slice(from - this.first, to - this.#base);
  }

  /** Returns a range of log entries, cut to about `maxBytes` and to one message, but at least one if any exist. */
  batch(from: number, to: number, maxBytes: number): Entry[] {
    assert(from >= this.first, "the entries asked for are retained");
    const begin = from - this.first;
    const limit = Math.min(to - this.#base, this.#entries.length, begin + ENTRIES_PER_BATCH_MAX);
    let end = begin;
    for (let bytes = 0; end < limit; end += 1) {
      const entry = this.#entries[end];
      if (entry === undefined) break;
      bytes += entryBytes(entry);
      if (bytes > maxBytes && end > begin) break;
    }
    return this.#entries.slice(begin, end);
  }

  /** The largest index from `floor` to `index` whose term is at most `term`: one probe per term instead of one per entry (§3.3). */
  lastWithTermAtMost(index: number, term: number, floor: number): number {
    let at = Math.min(index, this.last);
    while (at > floor && (this.termAt(at) ?? 0) > term) at -= 1;
    return at;
  }

  /** Replaces the whole log with a received snapshot. */
  restore(meta: SnapshotMeta): void {
    assert(meta.index > this.#commit, "a snapshot never takes back what is committed");
    this.#entries = [];
    this.#base = meta.index;
    this.#baseTerm = meta.term;
    this.#snapshot = meta;
    this.#commit = meta.index;
    this.#delivered = meta.index;
    this.#durable = meta.index;
    this.#saving = 0;
    this.#diskLast = 0;
    this.#truncateFrom = null;
    this.#uncommittedBytes = 0;
  }

  /** Forgets entries up to an index that a durable snapshot covers. */
  compact(meta: SnapshotMeta, upTo: number): void {
    assert(meta.index <= this.#applied, "a snapshot covers only what was applied");
    assert(upTo <= meta.index, "what is forgotten is in the snapshot");
    if (meta.index > (this.#snapshot?.index ?? 0)) this.#snapshot = meta;
    if (upTo <= this.#base) return;
    this.#baseTerm = this.termAt(upTo);
    this.#entries.splice(0, upTo - this.#base);
    this.#base = upTo;
  }

  /** Whether any entries have yet to be included in a `Ready` for saving. */
  get hasUnsaved(): boolean {
    return this.last > Math.max(this.#durable, this.#saving);
  }

  /** Whether any committed, durable entries have yet to be included in a `Ready` for applying. */
  get hasUnapplied(): boolean {
    return Math.min(this.#commit, this.#durable) > this.#delivered;
  }

  /** Returns the truncation and entries to persist, and marks them as being saved. */
  takeUnsaved(): { readonly truncateFrom: number | null; readonly entries: readonly Entry[] } {
    const truncateFrom = this.#truncateFrom;
    const entries = this.#entries.slice(this.#durable - this.#base);
    this.#truncateFrom = null;
    this.#saving = this.last;
    this.#diskLast = truncateFrom === null ? Math.max(this.#diskLast, this.last) : this.last;
    return { truncateFrom, entries };
  }

  /** Marks the log entries that were being saved as durable, except any truncated since. */
  saved(): void {
    this.#durable = Math.max(this.#durable, this.#saving);
    this.#saving = 0;
  }

  /** Returns the next committed, locally durable entries to apply. */
  takeUnapplied(maxBytes: number): readonly Entry[] {
    const to = Math.min(this.#commit, this.#durable);
    if (to <= this.#delivered) return [];
    const entries = this.batch(this.#delivered + 1, to, maxBytes);
    this.#delivered += entries.length;
    return entries;
  }

  appliedTo(index: number): void {
    assert(index <= this.#delivered, "only what was handed out can have been applied");
    this.#applied = Math.max(this.#applied, index);
  }
}

/**
 * Returns the stored entries, or none if they do not match the snapshot. A crash between installing a snapshot and
 * clearing the log leaves outdated or conflicting entries.
 */
function entriesMatchingSnapshot({ snapshot, entries }: CoreStart): Entry[] {
  const first = entries[0];
  if (first === undefined) return [];
  entries.forEach((entry, i) => assert(entry.index === first.index + i, "the stored log has no gap"));
  const at = snapshot?.index ?? 0;
  assert(first.index <= at + 1, "there is no gap between the snapshot and the log");
  if (first.index === at + 1) return [...entries];
  return entries[at - first.index]?.term === snapshot?.term ? [...entries] : [];
}
