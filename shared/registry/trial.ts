import type { RegistryState } from "#shared/registry/state.ts";
import { COLLECTIONS } from "#shared/registry/tables.ts";

/** An in-memory transaction: reducers' changes to the state are either committed or rolled back. */
export interface Trial {
  /** Use in place of the original state, which must not be modified until `commit` or `rollback`. */
  readonly state: RegistryState;
  keep(): void;
  undo(): void;
}

/** Starts a transaction whose cost is proportional to the number of changed records. */
export function trialOf(state: RegistryState): Trial {
  const undos: (() => void)[] = [];
  const maps = COLLECTIONS.map(({ name }) => [name, new Undoable<unknown, unknown>(state[name], undos)]);
  const trial: RegistryState = {
    ...state,
    ...(Object.fromEntries(maps) as object),
    tombstones: new Undoable(state.tombstones, undos),
  };
  return {
    state: trial,
    keep: () => {
      state.cluster = trial.cluster;
      state.weights = trial.weights;
      for (const { counter } of COLLECTIONS) if (counter !== null) state[counter] = trial[counter];
    },
    undo: () => {
      for (const undo of undos.toReversed()) undo();
    },
  };
}

/** Wraps a `Map` and records how to undo each change. */
class Undoable<K, V> extends Map<K, V> {
  readonly #of: Map<K, V>;
  readonly #undos: (() => void)[];

  constructor(of: Map<K, V>, undos: (() => void)[]) {
    super();
    this.#of = of;
    this.#undos = undos;
  }

  override get size(): number {
    return this.#of.size;
  }

  override get(key: K): V | undefined {
    return this.#of.get(key);
  }

  override has(key: K): boolean {
    return this.#of.has(key);
  }

  override set(key: K, value: V): this {
    this.#note(key);
    this.#of.set(key, value);
    return this;
  }

  override delete(key: K): boolean {
    this.#note(key);
    return this.#of.delete(key);
  }

  override clear(): void {
    for (const key of this.#of.keys()) this.delete(key);
  }

  override keys(): MapIterator<K> {
    return this.#of.keys();
  }

  override values(): MapIterator<V> {
    return this.#of.values();
  }

  override entries(): MapIterator<[K, V]> {
    return this.#of.entries();
  }

  override [Symbol.iterator](): MapIterator<[K, V]> {
    return this.#of.entries();
  }

  override forEach(visit: (value: V, key: K, map: Map<K, V>) => void): void {
    for (const [key, value] of this.#of) visit(value, key, this);
  }

  #note(key: K): void {
    const of = this.#of;
    if (of.has(key)) {
      const former = of.get(key) as V;
      this.#undos.push(() => of.set(key, former));
    } else {
      this.#undos.push(() => of.delete(key));
    }
  }
}
