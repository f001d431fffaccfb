import type { Beat, Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Prng } from "#shared/lib/prng.ts";

/** Interval between checks for disconnected members. */
const WATCH_MS = 500;
/** Fallback check interval while no member is reported disconnected. */
const REST_MS = 10_000;
/** Bounds of the exponential backoff between discovery attempts. */
const FIRST_MS = 1000;
const LONGEST_MS = 30_000;

/** A way to discover members at unknown addresses. */
export interface Search {
  /** Runs one discovery attempt. Results are reported through a callback, possibly later. */
  look(): Promise<void>;
  /** Releases resources until the next attempt. Called when all members are connected. */
  rest(): void;
}

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly prng: Prng;
  /** Whether any member that should have a persistent link is disconnected. */
  readonly isAnybodyMissing: () => boolean;
}

/**
 * Searches for disconnected members, which may have restarted at new addresses. A newly started agent searches often
 * and then backs off, since peers that start later will find it.
 */
export class Finder implements Disposable {
  readonly #deps: Deps;
  readonly #searches: readonly Search[];
  readonly #stop = new AbortController();
  #watching: Beat | null = null;
  #searching = false;

  constructor(deps: Deps, options: { readonly searches: readonly Search[] }) {
    this.#deps = deps;
    this.#searches = options.searches;
  }

  start(): void {
    this.#watching = this.#deps.clock.every(WATCH_MS, () => {
      if (this.#searching) return;
      if (!this.#deps.isAnybodyMissing()) {
        this.#watching?.rest(REST_MS, REST_MS / 2);
        return;
      }
      this.#searching = true;
      void this.#search().finally(() => {
        this.#searching = false;
      });
    });
  }

  /** Resumes frequent checks because a member may have disconnected. */
  rouse(): void {
    this.#watching?.rouse();
  }

  [Symbol.dispose](): void {
    this.#watching?.[Symbol.dispose]();
    this.#stop.abort();
    for (const search of this.#searches) search.rest();
  }

  /** Repeats discovery until no member is missing. Never rejects. */
  async #search(): Promise<void> {
    const { clock, prng, isAnybodyMissing } = this.#deps;
    const { signal } = this.#stop;
    // Jitter prevents hosts that power on together from announcing at the same time.
    await clock.sleep(prng.next() * WATCH_MS, signal).catch(() => undefined);
    for (let waitMs = FIRST_MS; isAnybodyMissing();) {
      if (signal.aborted) return;
      for (const search of this.#searches) await this.#look(search);
      waitMs = Math.min(2 * waitMs, LONGEST_MS);
      await clock.sleep(waitMs / 2 + (prng.next() * waitMs) / 2, signal).catch(() => undefined);
    }
    for (const search of this.#searches) search.rest();
  }

  async #look(search: Search): Promise<void> {
    try {
      await search.look();
    } catch (error) {
      this.#deps.log.debug({ err: error }, "discovery of missing members failed");
    }
    if (this.#stop.signal.aborted) search.rest();
  }
}
