import type { MultiaddrConnection } from "@libp2p/interface";

import { Shares } from "#shared/lib/shares.ts";
import { sourceOfCaller } from "./addresses.ts";

/**
 * Limits inbound connections that are not yet authenticated. They may be members, so the limit is high, and each source
 * address gets a share so that a stalled one cannot starve others. libp2p times out each handshake.
 */
export class Handshakes {
  readonly #places: Shares;
  readonly #held = new WeakMap<MultiaddrConnection, () => void>();

  constructor(max: number) {
    this.#places = new Shares(max);
  }

  /** Reserves a handshake slot for a new connection. Returns false if none is free. */
  begin(caller: MultiaddrConnection): boolean {
    const release = this.#places.take(sourceOfCaller(caller));
    if (release === null) return false;
    this.#held.set(caller, release);
    caller.addEventListener("close", release, { once: true });
    return true;
  }

  /** Releases the handshake slot once the peer is authenticated. */
  end(caller: MultiaddrConnection): void {
    this.#held.get(caller)?.();
  }
}
