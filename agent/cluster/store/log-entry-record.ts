import { KEYS, parseKeyNumber } from "./key-layout.ts";
import { REJOIN_ADVICE, hashOf, decodeRecord, encodeRecordWithHash } from "./checksummed-record.ts";
import { StoreDamaged } from "#agent/ports/cluster-stores.ts";
import type { Entry } from "#shared/cluster/consensus/raft-messages.ts";

// Log entries form a hash chain: each record's CRC-32 covers the previous record's CRC-32. This detects replaced,
// swapped or missing records, which a per-record checksum cannot, at no extra cost. It guards against accidents
// (missing one in 2^32), not attackers, who could recompute the chain.

/** Previous-record hash of the first entry in a log. */
export const CHAIN_START = "00000000";

/** Matches a stored log entry, `INDEX TERM HASH-BEFORE KIND DATA`. The data is text and is not encoded again. */
const ENTRY = /^(\d{1,16}) (\d{1,16}) ([0-9a-f]{8}) (noop|command|config) /;

export interface LinkedEntry {
  readonly entry: Entry;
  /** Hash of the previous log record, as stored in this one. */
  readonly before: string;
  readonly hash: string;
}

export function encodeEntry(
  { index, term, kind, data }: Entry,
  before: string,
): { readonly record: Buffer; readonly hash: string } {
  return encodeRecordWithHash(`${index} ${term} ${before} ${kind} ${data}`);
}

/** Decodes a log entry; `torn` on a bad checksum. Throws `StoreDamaged` for an intact record of another entry. */
export function readEntry(index: number, record: Uint8Array): LinkedEntry | "torn" {
  const text = decodeRecord(record);
  if (text === null) return "torn";
  const match = ENTRY.exec(text);
  if (match === null || Number(match[1]) !== index) {
    throw new StoreDamaged(
      `the record of log entry ${index} is malformed or belongs to another entry`,
      REJOIN_ADVICE,
    );
  }
  const kind = match[4] as Entry["kind"];
  const entry = { index, term: Number(match[2]), kind, data: text.slice(match[0].length) };
  return { entry, before: match[3] ?? "", hash: hashOf(record) };
}

/** Throws `StoreDamaged` unless the entry's index and hash link follow the previous entry. */
export function checkLink(
  { entry, before }: LinkedEntry,
  last: { readonly index: number; readonly hash: string },
): void {
  if (entry.index !== last.index + 1) {
    throw new StoreDamaged(`log entries ${last.index + 1} to ${entry.index - 1} are missing`, REJOIN_ADVICE);
  }
  if (before !== last.hash) {
    throw new StoreDamaged(
      `the log entry ${entry.index} does not match the hash of the previous entry, so one of the two was replaced`,
      REJOIN_ADVICE,
    );
  }
}

export function indexOf(key: string): number {
  const index = parseKeyNumber(KEYS.entry, key);
  if (index === null) throw new StoreDamaged(`${key} is not a valid log entry key`, REJOIN_ADVICE);
  return index;
}
