import PQueue from "p-queue";

import { INSTANCE_LEASE_MS } from "#shared/lib/limits.ts";

export const STARTING_MAX = 8;

/**
 * Limits how many instances of a host start at once. A start must begin within the lease that it has taken, so it waits here first,
 * and not in the root helper's queue. Each instance waits at most once, and a start that hangs loses its slot after one lease.
 */
export class StartSlots {
  readonly #queue = new PQueue({ concurrency: STARTING_MAX, timeout: INSTANCE_LEASE_MS });

  acquire(signal: AbortSignal): Promise<Disposable> {
    return new Promise((resolve, reject) => {
      const hold = () => new Promise<void>((release) => resolve({ [Symbol.dispose]: release }));
      this.#queue.add(hold, { signal }).catch(reject);
    });
  }
}
