import type { Server, Socket } from "node:net";

import { UNAUTHENTICATED_CONNECTIONS_MAX } from "#shared/lib/limits.ts";

/**
 * Limits the number of connections that have not authenticated yet. Any new connection could be the expected peer, so
 * it is always accepted, and the oldest from the address with the most connections is dropped.
 */
export function limitUnauthenticated(server: Server): void {
  const unauthenticated = new Map<string, Socket>();
  const nameOf = ({ remoteAddress, remotePort }: Socket): string => `${remoteAddress} ${remotePort}`;
  server.on("connection", (socket: Socket) => {
    const name = nameOf(socket);
    unauthenticated.set(name, socket);
    socket.once("close", () => {
      if (unauthenticated.get(name) === socket) unauthenticated.delete(name);
    });
    if (unauthenticated.size <= UNAUTHENTICATED_CONNECTIONS_MAX) return;
    const byAddress = Map.groupBy(unauthenticated.values(), ({ remoteAddress }) => remoteAddress);
    const [largestGroup = []] = [...byAddress.values()].toSorted((a, b) => b.length - a.length);
    largestGroup[0]?.destroy();
  });
  server.on("secureConnection", (socket: Socket) => unauthenticated.delete(nameOf(socket)));
}
