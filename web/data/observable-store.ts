import { useLayoutEffect, useState } from "preact/hooks";

/** An observable value that UI components subscribe to. */
export class Store<T> {
  #value: T;
  readonly #listeners = new Set<() => void>();

  constructor(value: T) {
    this.#value = value;
  }

  get value(): T {
    return this.#value;
  }

  set(value: T): void {
    this.#value = value;
    for (const listener of this.#listeners) listener();
  }

  listen(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }
}

export function useStore<T>(store: Store<T>): T {
  const [, setState] = useState({ value: store.value });
  useLayoutEffect(() => {
    const sync = (): void => setState({ value: store.value });
    sync();
    return store.listen(sync);
  }, [store]);
  return store.value;
}
