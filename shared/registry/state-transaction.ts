import type { RegistryState } from "./state.ts";
import { COLLECTIONS, type Collections } from "./tables.ts";

/** An in-memory transaction: reducers' changes to the state are either committed or rolled back. */
export interface StateTransaction {
  /** The transaction's registry state. The original must not be modified until `commit` or `rollback`. */
  readonly state: RegistryState;
  commit(): void;
  rollback(): void;
}

/** Starts an in-memory registry transaction whose cost is proportional to the number of changed records. */
export function beginTransaction(state: RegistryState): StateTransaction {
  const undos: (() => void)[] = [];
  const maps = COLLECTIONS.map(({ name }) => [name, new UndoableMap<unknown, unknown>(state[name], undos)]);
  const draft: RegistryState = {
    ...state,
    ...(Object.fromEntries(maps) as object),
    tombstones: new UndoableMap(state.tombstones, undos),
  };
  return {
    state: draft,
    commit: () => {
      state.cluster = draft.cluster;
      state.weights = draft.weights;
      for (const { counter } of COLLECTIONS) if (counter !== null) state[counter] = draft[counter];
    },
    rollback: () => {
      for (const undo of undos.toReversed()) undo();
    },
  };
}

/** Copies all mutable containers of the registry state. Records are immutable and stay shared. */
export function cloneState(copy: Readonly<RegistryState>): RegistryState {
  const { fingerprint } = copy;
  const collections = COLLECTIONS.map(({ name }) => [name, new Map<unknown, unknown>(copy[name])]);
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

class UndoableMap<K, V> extends Map<K, V> {
  readonly #target: Map<K, V>;
  readonly #undos: (() => void)[];

  constructor(target: Map<K, V>, undos: (() => void)[]) {
    super();
    this.#target = target;
    this.#undos = undos;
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

  override clear(): void {
    for (const key of this.#target.keys()) this.delete(key);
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
    const target = this.#target;
    if (target.has(key)) {
      const former = target.get(key) as V;
      this.#undos.push(() => target.set(key, former));
    } else {
      this.#undos.push(() => target.delete(key));
    }
  }
}
