import { scrypt } from "node:crypto";

import PQueue from "p-queue";

import { DerivedKeyCache } from "./derived-key-cache.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { PASSWORD_HASHES_WAITING_MAX } from "#shared/lib/limits.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";

/** Length of the scrypt output: the size of a SHA-256 digest, as in SCRAM's Hi(). */
export const KEY_BYTES = 32;

/** scrypt cost: N (a power of two), r, p. Memory is 128·N·r bytes, work grows with N·r·p (RFC 7914, section 2). */
export interface ScryptCost {
  readonly n: number;
  readonly r: number;
  readonly p: number;
}

/**
 * Runs scrypt calls one at a time, in order. They share libuv's thread pool with the Raft log's fsyncs: sixteen
 * concurrent hashes raised a synced put from 0.3 ms to 426 ms, so password guessing could depose a leader.
 */
export class ScryptQueue {
  readonly recent = new DerivedKeyCache();
  readonly #slots: FairShareLimiter;
  readonly #queue = new PQueue({ concurrency: 1 });

  constructor(options: { readonly waitingMax?: number } = {}) {
    // One slot for the running password hash, the rest for queued ones.
    this.#slots = new FairShareLimiter(1 + (options.waitingMax ?? PASSWORD_HASHES_WAITING_MAX));
  }

  /**
   * Derives a key from a password, normalized to NFC (RFC 8265, section 4.2.2) so that accents match across keyboards.
   * Rejects with `overloaded` if too many hashes are queued, overall or for this caller (see `Passwords`).
   */
  async derive(password: string, salt: Uint8Array, cost: ScryptCost, caller = ""): Promise<Buffer> {
    const release = this.#slots.take(caller);
    if (release === null) throw new AppError("overloaded", { what: "the number of pending password checks" });
    try {
      return await this.#queue.add(() => hash(password.normalize("NFC"), salt, cost));
    } finally {
      release();
    }
  }
}

function hash(password: string, salt: Uint8Array, { n, r, p }: ScryptCost): Promise<Buffer> {
  // OpenSSL's scrypt needs slightly over 128·N·r bytes. Callers bound the cost by validating the parameters.
  const options = { N: n, r, p, maxmem: 256 * n * r + 256 * r * p };
  return new Promise((resolve, reject) => {
    scrypt(password, salt, KEY_BYTES, options, (error, key) => {
      if (error === null) resolve(key);
      else reject(error);
    });
  });
}
