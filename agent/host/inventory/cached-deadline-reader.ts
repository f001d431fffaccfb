import { raceTimeout } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";

/**
 * Reads a value repeatedly with a deadline and caches the last successful result.
 *
 * Invariant: at most one read is in flight. A read that hangs in the kernel permanently occupies a thread of the pool
 * that the Raft log and password checks share.
 */
export class Probe<T> {
  readonly name: string;
  readonly #deps: { readonly clock: Clock; readonly log: Log };
  readonly #read: () => Promise<T>;
  #value: T;
  #stale = true;
  readonly #onLate: () => void;
  #current: Promise<void> | null = null;

  /** `fallback` is the probe's value until the first read succeeds. */
  constructor(
    deps: { readonly clock: Clock; readonly log: Log },
    options: {
      readonly name: string;
      readonly fallback: T;
      readonly read: () => Promise<T>;
      /** Called when an inventory probe's read finishes after its deadline. */
      readonly onLate?: () => void;
    },
  ) {
    this.#deps = deps;
    this.name = options.name;
    this.#value = options.fallback;
    this.#read = options.read;
    this.#onLate = options.onLate ?? (() => undefined);
  }

  get value(): T {
    return this.#value;
  }

  /** Whether the inventory probe's last read failed or is overdue, so that its cached value is outdated. */
  get stale(): boolean {
    return this.#stale;
  }

  /** Whether the inventory probe has a read in flight; stays true forever if it hangs. */
  get running(): boolean {
    return this.#current !== null;
  }

  /**
   * Starts a read or joins the one in flight. Resolves on success, failure or timeout (immediately if a read is already
   * overdue), and never rejects. A late result is still used.
   */
  run(deadlineMs: number): Promise<void> {
    this.#current ??= this.#start(deadlineMs);
    return this.#current;
  }

  async #start(deadlineMs: number): Promise<void> {
    const reading = this.#readOnce();
    const finished = reading.then(() => true);
    const inTime = await raceTimeout(this.#deps.clock, deadlineMs, finished, () => false);
    if (inTime) {
      this.#current = null;
      return;
    }
    this.#stale = true;
    this.#deps.log.warn({ probe: this.name, deadlineMs }, "inventory probe timed out");
    void this.#waitForLate(reading);
  }

  async #waitForLate(reading: Promise<void>): Promise<void> {
    await reading;
    this.#current = null;
    this.#onLate();
  }

  async #readOnce(): Promise<void> {
    try {
      this.#value = await this.#read();
      this.#stale = false;
    } catch (error) {
      this.#stale = true;
      this.#deps.log.warn({ probe: this.name, err: error }, "inventory probe failed");
    }
  }
}
