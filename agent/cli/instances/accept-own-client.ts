import { on } from "node:events";
import type { Server, Socket } from "node:net";

import { socketsBetween } from "#agent/host/supervision/listening-sockets.ts";

/**
 * Returns the first connection from one of these users, and closes the server. Every user of the machine, and every
 * workload, can reach a port on loopback, so the other connections are closed.
 */
export async function acceptOwnClient(
  server: Server,
  uids: readonly number[],
  onRefused: () => void,
): Promise<Socket> {
  const others = new Set<Socket>();
  server.on("connection", (socket) => others.add(socket.on("error", () => socket.destroy())));
  try {
    for await (const [socket] of on(server, "connection") as AsyncIterable<[Socket]>) {
      const { remoteAddress = "", remotePort = 0, localAddress = "", localPort = 0 } = socket;
      const owners = await socketsBetween(
        { address: remoteAddress, port: remotePort },
        { address: localAddress, port: localPort },
      );
      others.delete(socket);
      if (owners.length > 0 && owners.every(({ uid }) => uid !== null && uids.includes(uid))) return socket;
      socket.destroy();
      onRefused();
    }
    throw new Error("the server stopped listening");
  } finally {
    server.close();
    for (const socket of others) socket.destroy();
  }
}
