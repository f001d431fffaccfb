import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";

import { expect, test } from "vitest";

import { ConnectionTracker } from "#agent/api/http/connection-tracker.ts";

test("limits each address to half of the connections and frees a slot on disconnect", async () => {
  const server = createServer();
  const sockets = new ConnectionTracker(server, 4);
  server.on("connection", (socket) => (socket.destroyed ? undefined : socket.write("hello")));
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  /** Resolves to the socket once the greeting arrives, or to null if the server closes it. */
  const connectFrom = (localAddress: string): Promise<Socket | null> =>
    new Promise((resolve) => {
      const socket = connect({ port, host: "127.0.0.1", localAddress });
      socket.on("data", () => resolve(socket));
      for (const event of ["error", "close"]) socket.on(event, () => resolve(null));
    });
  const first = await connectFrom("127.0.0.1");
  const all = [
    first,
    await connectFrom("127.0.0.1"),
    await connectFrom("127.0.0.1"),
    await connectFrom("127.0.0.2"),
  ];
  expect(all.map((socket) => socket !== null)).toEqual([true, true, false, true]);

  first?.destroy();
  await expect.poll(() => connectFrom("127.0.0.1")).not.toBeNull();
  server.close();
  sockets.destroy();
  await once(server, "close");
});
