import type { RegistryState } from "./state.ts";
import { COLLECTIONS, type Collections } from "./tables.ts";
import { defineIndex, IndexedMap, type Index, type KeysOf, type WeightOf } from "#shared/lib/indexed-map.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

/** An in-memory transaction: reducers' changes to the state are either committed or rolled back. */
export interface StateTransaction {
  /** The transaction's registry state. The original must not be modified until `commit` or `rollback`. */
  readonly state: RegistryState;
  /** Returns the instances that were changed or deleted, as they were before. */
  formerInstances(): Instance[];
  commit(): void;
  rollback(): void;
}

const UNDOABLE = [...COLLECTIONS.map(({ property }) => property), "tombstones"] as const;

/** Starts an in-memory registry transaction whose cost is proportional to the number of changed records. */
export function beginTransaction(state: RegistryState): StateTransaction {
  const maps = UNDOABLE.map((name) => [name, new UndoableMap<unknown, unknown>(state[name])] as const);
  const draft: RegistryState = { ...state, ...(Object.fromEntries(maps) as object) };
  return {
    state: draft,
    formerInstances: () => (draft.instances as UndoableMap<string, Instance>).formerRecords(),
    commit: () => {
      state.cluster = draft.cluster;
      state.weights = draft.weights;
      for (const { counter } of COLLECTIONS) if (counter !== null) state[counter] = draft[counter];
    },
    rollback: () => {
      for (const [, map] of maps) map.undo();
    },
  };
}

/** Copies all mutable containers of the registry state. Records are immutable and stay shared. */
export function cloneState(copy: Readonly<RegistryState>): RegistryState {
  const { fingerprint } = copy;
  const collections = COLLECTIONS.map(({ property }) => [
    property,
    IndexedMap.from<unknown, unknown>(copy[property]),
  ]);
  return {
    ...copy,
    ...(Object.fromEntries(collections) as Collections),
    tombstones: new Map(copy.tombstones),
    sessions: new Map(
      [...copy.sessions].map(([peer, one]) => [peer, { ...one, results: new Map(one.results) }]),
    ),
    keys: new Map(copy.keys),
    versions: new Map(copy.versions),
    topicVersions: { ...copy.topicVersions },
    fingerprint: { ...fingerprint, recordHashes: new Map(fingerprint.recordHashes) },
  };
}

class UndoableMap<K, V> extends IndexedMap<K, V> {
  readonly #target: Map<K, V>;
  /** What each changed key held at first; undefined for a new key. */
  #former: Map<K, V | undefined> | undefined;

  constructor(target: Map<K, V>) {
    super();
    this.#target = target;
  }

  formerRecords(): V[] {
    return [...(this.#former?.values() ?? [])].filter((record) => record !== undefined);
  }

  undo(): void {
    for (const [key, record] of this.#former ?? [])
      if (record === undefined) this.#target.delete(key);
      else this.#target.set(key, record);
  }

  override index(keysOf: KeysOf<V>, weightOf?: WeightOf<V>): Index<V> {
    return defineIndex(keysOf, weightOf)(this.#target);
  }

  override get size(): number {
    return this.#target.size;
  }

  override get(key: K): V | undefined {
    return this.#target.get(key);
  }

  override has(key: K): boolean {
    return this.#target.has(key);
  }

  override set(key: K, value: V): this {
    this.#recordUndo(key);
    this.#target.set(key, value);
    return this;
  }

  override delete(key: K): boolean {
    this.#recordUndo(key);
    return this.#target.delete(key);
  }

  override keys(): MapIterator<K> {
    return this.#target.keys();
  }

  override values(): MapIterator<V> {
    return this.#target.values();
  }

  override entries(): MapIterator<[K, V]> {
    return this.#target.entries();
  }

  override [Symbol.iterator](): MapIterator<[K, V]> {
    return this.#target.entries();
  }

  override forEach(visit: (value: V, key: K, map: Map<K, V>) => void): void {
    for (const [key, value] of this.#target) visit(value, key, this);
  }

  #recordUndo(key: K): void {
    this.#former ??= new Map();
    if (!this.#former.has(key)) this.#former.set(key, this.#target.get(key));
  }
}
