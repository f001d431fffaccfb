import type { Server, Socket } from "node:net";

import { STRANGERS_MAX } from "#shared/lib/limits.ts";

/**
 * Limits the number of connections that have not authenticated yet. Any new connection could be the expected peer, so
 * it is always accepted, and the oldest from the address with the most connections is dropped.
 */
export function boundStrangers(server: Server): void {
  const strangers = new Map<string, Socket>();
  const nameOf = ({ remoteAddress, remotePort }: Socket): string => `${remoteAddress} ${remotePort}`;
  server.on("connection", (socket: Socket) => {
    const name = nameOf(socket);
    strangers.set(name, socket);
    socket.once("close", () => {
      if (strangers.get(name) === socket) strangers.delete(name);
    });
    if (strangers.size <= STRANGERS_MAX) return;
    const byAddress = Map.groupBy(strangers.values(), ({ remoteAddress }) => remoteAddress);
    const [most = []] = [...byAddress.values()].toSorted((a, b) => b.length - a.length);
    most[0]?.destroy();
  });
  server.on("secureConnection", (socket: Socket) => strangers.delete(nameOf(socket)));
}
