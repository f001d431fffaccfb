import { lastChange, watchedNames, type ReadScope } from "./route-registry-dependencies.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { versionKey, type Change } from "#shared/registry/state.ts";

const DEADLINE_CHECK_MS = 100;
/** Blocking reads resumed per event loop turn. Responses are costly, and 5000 at once would stall consensus. */
const WAKE_BATCH_SIZE = 8;

interface Waiter {
  readonly names: readonly string[];
  readonly after: number;
  readonly deadlineMs: number;
  readonly release: () => void;
  readonly resolve: () => void;
}

/**
 * Blocking reads that wait for a registry change. Waiters are indexed by what they watch, so unrelated changes cost
 * nothing. They share one timer, which runs only while there are waiters.
 */
export class ChangeWaiters implements Disposable {
  readonly #registry: Registry;
  readonly #clock: Clock;
  readonly #byName = new Map<string, Set<Waiter>>();
  readonly #all = new Set<Waiter>();
  #ready: Waiter[] = [];
  #subscriptions: readonly Disposable[] = [];
  #timer: Disposable | null = null;
  #closed = false;

  constructor(deps: { readonly registry: Registry; readonly clock: Clock }) {
    this.#registry = deps.registry;
    this.#clock = deps.clock;
  }

  start(): void {
    this.#subscriptions = [
      this.#registry.onChange((changes) => this.#onChange(changes)),
      // A registry reset, such as a snapshot, does not list individual changes, so wake every waiter.
      this.#registry.onReset(() => this.#wakeAll()),
    ];
  }

  /**
   * Resolves when `subject` changes past index `after`, or on registry reset, timeout or server close. Rejects only
   * with the signal's reason.
   */
  wait(
    subject: ReadScope,
    after: number,
    options: { readonly timeoutMs: number; readonly signal: AbortSignal },
  ): Promise<void> {
    const { signal } = options;
    if (signal.aborted) return Promise.reject(signal.reason as Error);
    if (this.#closed || lastChange(this.#registry.state, subject) > after) return Promise.resolve();
    return new Promise((resolve, reject) => {
      const abort = (): void => {
        this.#remove(waiter);
        reject(signal.reason as Error);
      };
      const waiter: Waiter = {
        names: watchedNames(subject),
        after,
        deadlineMs: this.#clock.monotonicMs() + options.timeoutMs,
        release: () => signal.removeEventListener("abort", abort),
        resolve,
      };
      signal.addEventListener("abort", abort, { once: true });
      this.#add(waiter);
    });
  }

  [Symbol.dispose](): void {
    this.#closed = true;
    for (const subscription of this.#subscriptions) subscription[Symbol.dispose]();
    this.#wakeAll();
  }

  #onChange(changes: readonly Change[]): void {
    if (this.#all.size === 0) return;
    for (const { index, topic, id } of changes) {
      this.#wakeNamed(topic, index);
      this.#wakeNamed(versionKey(topic, id), index);
    }
  }

  #wakeNamed(name: string, index: number): void {
    for (const waiter of this.#byName.get(name) ?? []) if (index > waiter.after) this.#wake(waiter);
  }

  #wakeAll(): void {
    for (const waiter of this.#all) this.#wake(waiter);
  }

  #wakeExpired(): void {
    const now = this.#clock.monotonicMs();
    for (const waiter of this.#all) if (waiter.deadlineMs <= now) this.#wake(waiter);
  }

  #add(waiter: Waiter): void {
    this.#all.add(waiter);
    for (const name of waiter.names) {
      const waiters = this.#byName.get(name);
      if (waiters === undefined) this.#byName.set(name, new Set([waiter]));
      else waiters.add(waiter);
    }
    this.#timer ??= this.#clock.every(DEADLINE_CHECK_MS, () => this.#wakeExpired());
  }

  #remove(waiter: Waiter): void {
    this.#all.delete(waiter);
    for (const name of waiter.names) {
      const waiters = this.#byName.get(name);
      waiters?.delete(waiter);
      if (waiters?.size === 0) this.#byName.delete(name);
    }
    waiter.release();
    if (this.#all.size > 0) return;
    this.#timer?.[Symbol.dispose]();
    this.#timer = null;
  }

  #wake(waiter: Waiter): void {
    this.#remove(waiter);
    if (this.#ready.length === 0) setImmediate(() => this.#resolveBatch());
    this.#ready.push(waiter);
  }

  #resolveBatch(): void {
    const batch = this.#ready;
    this.#ready = batch.splice(WAKE_BATCH_SIZE);
    for (const { resolve } of batch) resolve();
    if (this.#ready.length > 0) setImmediate(() => this.#resolveBatch());
  }
}
