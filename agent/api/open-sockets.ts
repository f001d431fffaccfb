import type { Server, Socket } from "node:net";

import { Shares } from "#shared/lib/shares.ts";
import { sourceOfAddress } from "#shared/lib/source.ts";

/**
 * Tracks all of a server's connections. Node's `closeAllConnections` misses those in the TLS handshake, and rejected
 * clients that stay connected.
 *
 * Each address gets a share of the connection limit; excess connections are dropped.
 */
export class OpenSockets {
  /**
   * Open sockets, in wrappers that are cleared on close, because V8 retains deleted Set entries until a full GC
   * (agent/registry/writes/pending-commands.ts).
   */
  readonly #open = new Set<{ socket: Socket | null }>();

  constructor(server: Server, max: number) {
    server.maxConnections = max;
    const places = new Shares(max);
    server.on("connection", (socket: Socket) => {
      // Unix socket clients have no address and are trusted.
      const { remoteAddress } = socket;
      if (remoteAddress !== undefined) {
        const release = places.take(sourceOfAddress(remoteAddress));
        if (release === null) {
          socket.destroy();
          return;
        }
        socket.once("close", release);
      }
      const place: { socket: Socket | null } = { socket };
      this.#open.add(place);
      socket.once("close", () => {
        this.#open.delete(place);
        place.socket = null;
      });
    });
  }

  /** Destroys all connections, including active ones. */
  destroy(): void {
    for (const { socket } of this.#open) socket?.destroy();
  }
}
