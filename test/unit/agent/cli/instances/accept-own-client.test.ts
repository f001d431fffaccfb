import { once } from "node:events";
import { connect, createServer, type AddressInfo } from "node:net";
import { userInfo } from "node:os";

import { expect, test, vi } from "vitest";

import { acceptOwnClient } from "#agent/cli/instances/accept-own-client.ts";

test("a local port closes other users' connections, and keeps waiting for its own user", async () => {
  const server = createServer({ pauseOnConnect: true }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  const [uids, onRefused] = [[userInfo().uid + 1], vi.fn<() => void>()];
  const accepted = acceptOwnClient(server, uids, onRefused);
  await once(connect(port, "127.0.0.1").resume(), "close");
  expect(onRefused).toHaveBeenCalledOnce();

  uids.push(userInfo().uid);
  const client = connect(port, "127.0.0.1");
  (await accepted).end("screen");
  expect(String(await once(client, "data"))).toBe("screen");
  expect(server.listening).toBe(false);
});
