import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import type { Prng } from "#shared/lib/prng.ts";

const POLL_INTERVAL_MS = 500;
/** Fallback interval between checks for disconnected members, while none is reported. */
const IDLE_POLL_INTERVAL_MS = 10_000;
const BACKOFF_MS_MIN = 1000;
const BACKOFF_MS_MAX = 30_000;

export interface DiscoveryMethod {
  /** Runs one peer discovery attempt. Results are reported through a callback, possibly later. */
  discover(): Promise<void>;
  /** Releases resources until the next peer discovery attempt. Called when all members are connected. */
  suspend(): void;
}

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly prng: Prng;
  /** Whether any member that should have a persistent link is disconnected. */
  readonly hasMissingPeers: () => boolean;
}

/**
 * Searches for disconnected members, which may have restarted at new addresses. A newly started agent searches often
 * and then backs off, since peers that start later will find it.
 */
export class PeerDiscovery implements Disposable {
  readonly #deps: Deps;
  readonly #methods: readonly DiscoveryMethod[];
  readonly #loop: Loop;

  constructor(deps: Deps, options: { readonly searches: readonly DiscoveryMethod[] }) {
    this.#deps = deps;
    this.#methods = options.searches;
    this.#loop = new Loop(deps, (signal) => this.#search(signal), {
      everyMs: POLL_INTERVAL_MS,
      onError: (err) => deps.log.error({ err }, "failed to search for missing members"),
    });
  }

  start(): void {
    this.#loop.start();
  }

  /** Resumes frequent checks for missing peers, because a member may have disconnected. */
  wake(): void {
    this.#loop.resume();
  }

  [Symbol.dispose](): void {
    this.#loop[Symbol.dispose]();
    for (const method of this.#methods) method.suspend();
  }

  /** Repeats discovery until no member is missing. */
  async #search(signal: AbortSignal): Promise<void> {
    const { clock, prng, hasMissingPeers } = this.#deps;
    if (!hasMissingPeers()) return this.#loop.pause(IDLE_POLL_INTERVAL_MS, IDLE_POLL_INTERVAL_MS / 2);
    // Jitter prevents hosts that power on together from announcing at the same time.
    await clock.sleep(prng.next() * POLL_INTERVAL_MS, signal).catch(() => undefined);
    for (let round = 1; hasMissingPeers(); round += 1) {
      if (signal.aborted) return;
      for (const method of this.#methods) await this.#runMethod(method, signal);
      const waitMs = backoffMs(round, BACKOFF_MS_MIN, BACKOFF_MS_MAX);
      await clock.sleep(waitMs / 2 + (prng.next() * waitMs) / 2, signal).catch(() => undefined);
    }
    for (const method of this.#methods) method.suspend();
  }

  async #runMethod(method: DiscoveryMethod, signal: AbortSignal): Promise<void> {
    try {
      await method.discover();
    } catch (error) {
      this.#deps.log.debug({ err: error }, "discovery of missing members failed");
    }
    if (signal.aborted) method.suspend();
  }
}
