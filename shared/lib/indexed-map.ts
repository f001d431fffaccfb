// Secondary indexes over a map of immutable records. An index is built on its first use, and the map's writes keep it
// current from then on. The order within a group depends on the map's history, so a reducer must not rely on it.

/** Names the groups that a record belongs to. Nullish entries are skipped. */
export type KeysOf<V> = (record: V) => readonly (string | null | undefined)[];

/** Returns the integer that a record adds to its index's total. */
export type WeightOf<V> = (record: V) => number;

const NO_RECORDS: ReadonlySet<never> = new Set();

/** The records of one map, grouped by key. */
export class Index<V> {
  readonly #keysOf: KeysOf<V>;
  readonly #weightOf: WeightOf<V> | undefined;
  readonly #groups = new Map<string, Set<V>>();
  readonly #summaries = new Map<string, { readonly by: unknown; readonly value: unknown }>();
  #totalWeight = 0;

  constructor(keysOf: KeysOf<V>, records: Iterable<V>, weightOf?: WeightOf<V>) {
    this.#keysOf = keysOf;
    this.#weightOf = weightOf;
    for (const record of records) this.add(record);
  }

  /** The weight of all records, including those in no group. */
  get totalWeight(): number {
    return this.#totalWeight;
  }

  has(key: string): boolean {
    return this.#groups.has(key);
  }

  /** Returns a group. Copy it before writing to the map. */
  get(key: string): ReadonlySet<V> {
    return this.#groups.get(key) ?? NO_RECORDS;
  }

  /** Returns a value that depends on one group alone, and is computed again only when that group has changed. */
  summary<T>(key: string, summarize: (records: ReadonlySet<V>, key: string) => T): T {
    const cached = this.#summaries.get(key);
    if (cached?.by === summarize) return cached.value as T;
    const value = summarize(this.get(key), key);
    if (this.has(key)) this.#summaries.set(key, { by: summarize, value });
    return value;
  }

  add(record: V): void {
    if (this.#weightOf !== undefined) this.#totalWeight += this.#weightOf(record);
    for (const key of this.#keysOf(record)) {
      if (typeof key !== "string") continue;
      if (this.#groups.get(key)?.add(record) === undefined) this.#groups.set(key, new Set([record]));
      this.#summaries.delete(key);
    }
  }

  remove(record: V): void {
    if (this.#weightOf !== undefined) this.#totalWeight -= this.#weightOf(record);
    for (const key of this.#keysOf(record)) {
      if (typeof key !== "string") continue;
      const group = this.#groups.get(key);
      if (group?.delete(record) === true && group.size === 0) this.#groups.delete(key);
      this.#summaries.delete(key);
    }
  }
}

/** A map that keeps its indexes current. Construct it empty, or with `from`. */
export class IndexedMap<K, V> extends Map<K, V> {
  #indexes: Map<KeysOf<V>, Index<V>> | undefined;

  static from<K, V>(other: ReadonlyMap<K, V>): IndexedMap<K, V> {
    const copy = new IndexedMap<K, V>();
    for (const [key, record] of other) copy.set(key, record);
    return copy;
  }

  index(keysOf: KeysOf<V>, weightOf?: WeightOf<V>): Index<V> {
    this.#indexes ??= new Map();
    let index = this.#indexes.get(keysOf);
    if (index === undefined) this.#indexes.set(keysOf, (index = new Index(keysOf, this.values(), weightOf)));
    return index;
  }

  override set(key: K, record: V): this {
    this.#reindex(key, record);
    return super.set(key, record);
  }

  override delete(key: K): boolean {
    this.#reindex(key, undefined);
    return super.delete(key);
  }

  override clear(): void {
    for (const key of this.keys()) this.delete(key);
  }

  #reindex(key: K, record: V | undefined): void {
    if (this.#indexes === undefined) return;
    const former = this.get(key);
    for (const index of this.#indexes.values()) {
      if (former !== undefined) index.remove(former);
      if (record !== undefined) index.add(record);
    }
  }
}

/** Defines an index, and returns the function that looks it up in a map. A plain map is scanned on every call. */
export function defineIndex<V>(
  keysOf: KeysOf<V>,
  weightOf?: WeightOf<V>,
): (map: ReadonlyMap<unknown, V>) => Index<V> {
  return (map) =>
    map instanceof IndexedMap ? map.index(keysOf, weightOf) : new Index(keysOf, map.values(), weightOf);
}
