import type { Server, Socket } from "node:net";

import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";
import { rateLimitKeyOf } from "#shared/lib/rate-limit-key.ts";

/**
 * Tracks all of a server's connections. Node's `closeAllConnections` misses those in the TLS handshake, and rejected
 * clients that stay connected.
 *
 * Each address gets a share of the connection limit; excess connections are dropped.
 */
export class ConnectionTracker {
  /**
   * Open sockets, in wrappers that are cleared on close, because V8 retains deleted Set entries until a full GC
   * (agent/cluster/registry/writes/pending-commands.ts).
   */
  readonly #open = new Set<{ socket: Socket | null }>();

  constructor(server: Server, max: number) {
    server.maxConnections = max;
    const slots = new FairShareLimiter(max);
    server.on("connection", (socket: Socket) => {
      // Unix socket clients have no address and are trusted.
      const { remoteAddress } = socket;
      if (remoteAddress !== undefined) {
        const release = slots.take(rateLimitKeyOf(remoteAddress));
        if (release === null) {
          socket.destroy();
          return;
        }
        socket.once("close", release);
      }
      const entry: { socket: Socket | null } = { socket };
      this.#open.add(entry);
      socket.once("close", () => {
        this.#open.delete(entry);
        entry.socket = null;
      });
    });
  }

  destroy(): void {
    for (const { socket } of this.#open) socket?.destroy();
  }
}
