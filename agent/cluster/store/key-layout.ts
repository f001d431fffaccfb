import { assert } from "#shared/lib/assert.ts";

/**
 * All LevelDB keys. A key or prefix is never reused, so retired ones stay listed. A prefix ends in `/` and is followed
 * by zero-padded decimals, so that byte order matches numeric order.
 */
export const KEYS = {
  /** Storage format version; see agent/cluster/store/format-version.ts. */
  format: "meta/format",
  /** `meta/written/COUNT`: a single key holding the number of durable batches; see agent/cluster/store/journaled-writer.ts. */
  written: "meta/written/",
  /** Key of the store's generation, which changes each time LevelDB is opened. The journal records it too. */
  life: "meta/life",
  /** This host's UUID, peer id and agent start count. */
  host: "host/identity",
  bootstrap: "bootstrap/state",
  cluster: "cluster/identity",
  /** Key of the Raft hard state: term, vote and commit index. */
  hardState: "log/hard-state",
  /** Index and hash of the entry preceding the retained log; see raft-log-store.ts. */
  anchor: "log/anchor",
  /** `log/entry/INDEX`: one log entry; see agent/cluster/store/log-entry-record.ts. */
  entry: "log/entry/",
  /** `snapshot/head/GENERATION`: completes a snapshot. Parts without a head are from an interrupted save. */
  snapshotHead: "snapshot/head/",
  /** `snapshot/part/GENERATION/PART`: at most 1 MiB of a snapshot's compressed body. */
  snapshotPart: "snapshot/part/",
} as const;

/** Key prefixes that are deleted when the host leaves its cluster. */
export const CLUSTER_RANGES: readonly string[] = ["cluster/", "log/", "snapshot/"];

const DIGITS = String(Number.MAX_SAFE_INTEGER).length;

export function numberedKey(prefix: string, number: number): string {
  assert(Number.isSafeInteger(number) && number >= 0, "a number in a key is a safe integer");
  return prefix + String(number).padStart(DIGITS, "0");
}

/** The number that follows `prefix` in a key; null when the key has another form. */
export function parseKeyNumber(prefix: string, key: string): number | null {
  const digits = key.slice(prefix.length, prefix.length + DIGITS);
  return key.startsWith(prefix) && /^\d{16}$/.test(digits) ? Number(digits) : null;
}

/** All keys that begin with a prefix (which ends in `/`), as a range for Level. */
export function prefixRange(prefix: string): { readonly gte: string; readonly lt: string } {
  return { gte: prefix, lt: `${prefix.slice(0, -1)}0` }; // "0" is the character after "/".
}
