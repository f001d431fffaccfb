/** Syncing one difference among 1,000 members takes 64 bucket hashes and about 16 entries. */
export const BUCKETS = 64;

/**
 * Order-independent hashes of a replicated table: one overall and one per bucket. Any given pair of different tables
 * collides with probability 2⁻³².
 */
export class BucketHashes {
  readonly #buckets = new Uint32Array(BUCKETS);
  /** Hash of each entry, which is XORed into its bucket. */
  readonly #entries = new Map<string, number>();
  #whole = 0;

  /** Updates a table's hashes for one entry, in constant time. A null value removes the entry. */
  set(key: string, value: string | null): void {
    const before = this.#entries.get(key) ?? 0;
    const now = value === null ? 0 : hash32(`${key} ${value}`);
    if (value === null) this.#entries.delete(key);
    else this.#entries.set(key, now);
    const change = before ^ now;
    const bucket = bucketOf(key);
    this.#buckets[bucket] = (this.#buckets[bucket] ?? 0) ^ change;
    this.#whole = (this.#whole ^ change) >>> 0;
  }

  /** Fingerprint of the whole table: an unsigned number of 32 bits. */
  get whole(): number {
    return this.#whole;
  }

  get buckets(): number[] {
    return [...this.#buckets];
  }

  differing(theirs: readonly number[]): number[] {
    const out: number[] = [];
    for (let bucket = 0; bucket < BUCKETS; bucket += 1) {
      if (this.#buckets[bucket] !== theirs[bucket]) out.push(bucket);
    }
    return out;
  }
}

/** Returns the bucket index of a key, which is the same on every agent. */
export function bucketOf(key: string): number {
  return hash32(key) % BUCKETS;
}

/** FNV-1a over UTF-16 code units with MurmurHash3's finalizer, so that XORed hashes do not cancel systematically. */
export function hash32(text: string): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < text.length; i += 1) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
  return mix32(hash);
}

/** MurmurHash3's fmix32: a one-bit input change affects the whole output. */
export function mix32(number: number): number {
  let hash = Math.imul(number ^ (number >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}
