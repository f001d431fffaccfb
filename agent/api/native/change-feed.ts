import type { Registry } from "#agent/ports/registry.ts";
import type { ChangesEvent } from "#shared/contract/native-api.ts";
import { EVENT_QUEUE_MAX } from "#shared/lib/limits.ts";
import type { Change } from "#shared/registry/state.ts";

/**
 * Buffers the last `EVENT_QUEUE_MAX` registry changes for slow and reconnecting clients. Each client tracks only its
 * index and has no queue.
 */
export class ChangeFeed implements Disposable {
  readonly #registry: Registry;
  readonly #batches: ChangesEvent[] = [];
  /** Registry changes up to this log index are not buffered. */
  #droppedIndex = 0;
  #resets = 0;
  readonly #listeners = new Set<() => void>();
  readonly #subscriptions: Disposable[] = [];

  constructor(deps: { readonly registry: Registry }) {
    this.#registry = deps.registry;
  }

  start(): void {
    this.#droppedIndex = this.#registry.state.index;
    this.#subscriptions.push(
      this.#registry.onChange((changes) => this.#add(changes)),
      this.#registry.onReset((index) => this.#reset(index)),
    );
  }

  /** The current registry index, where new clients start by default. */
  get position(): number {
    return this.#registry.state.index;
  }

  /** How many times the whole registry state was replaced. An event stream cannot continue across that. */
  get resets(): number {
    return this.#resets;
  }

  /** Returns the first change after an index: undefined if there is none yet, null if changes were dropped. */
  next(after: number): ChangesEvent | undefined | null {
    if (after < this.#droppedIndex) return null;
    return this.#batches[this.#firstAfter(after)];
  }

  recent(after: number, count: number): readonly ChangesEvent[] {
    return this.#batches.slice(Math.max(this.#firstAfter(after), this.#batches.length - count));
  }

  /** Calls `listener` after each registry change and each registry reset. */
  onAdvance(listener: () => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
  }

  [Symbol.dispose](): void {
    for (const subscription of this.#subscriptions) subscription[Symbol.dispose]();
    this.#listeners.clear();
  }

  #add(changes: readonly Change[]): void {
    const [first] = changes;
    if (first === undefined) return;
    this.#batches.push({
      index: first.index,
      at_ms: first.at,
      changes: changes.map(({ topic, op, id }) => ({ topic, op, id })),
    });
    if (this.#batches.length > EVENT_QUEUE_MAX)
      this.#droppedIndex = this.#batches.shift()?.index ?? this.#droppedIndex;
    this.#notify();
  }

  #reset(index: number): void {
    this.#batches.length = 0;
    this.#droppedIndex = index;
    this.#resets += 1;
    this.#notify();
  }

  #notify(): void {
    for (const listener of this.#listeners) listener();
  }

  /** Position of the first buffered batch of changes after a log index; the batches are sorted by index. */
  #firstAfter(index: number): number {
    let [low, high] = [0, this.#batches.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.#batches[middle]?.index ?? 0) > index) high = middle;
      else low = middle + 1;
    }
    return low;
  }
}
