import type { MultiaddrConnection } from "@libp2p/interface";

import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";
import { sourceOfConnection } from "./multiaddrs.ts";

/**
 * Limits inbound connections that are not yet authenticated. They may be members, so the limit is high, and each source
 * address gets a share so that a stalled one cannot starve others. libp2p times out each handshake.
 */
export class HandshakeLimiter {
  readonly #slots: FairShareLimiter;
  readonly #held = new WeakMap<MultiaddrConnection, () => void>();

  constructor(max: number) {
    this.#slots = new FairShareLimiter(max);
  }

  /** Reserves a handshake slot for a new connection. Returns false if none is free. */
  begin(connection: MultiaddrConnection): boolean {
    const release = this.#slots.take(sourceOfConnection(connection));
    if (release === null) return false;
    this.#held.set(connection, release);
    connection.addEventListener("close", release, { once: true });
    return true;
  }

  /** Releases the handshake slot once the peer is authenticated. */
  end(connection: MultiaddrConnection): void {
    this.#held.get(connection)?.();
  }
}
