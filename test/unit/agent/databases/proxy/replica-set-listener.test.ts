import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Server, type Socket } from "node:net";
import { text } from "node:stream/consumers";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { ReplicaSetPort } from "#agent/databases/proxy/replica-set-listener.ts";
import type { Route } from "#shared/databases/proxy/control-messages.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { ClientTls } from "#agent/databases/proxy/client-tls.ts";

const ADDRESS = "127.0.0.1";

let port: number;
let set: ReplicaSetPort;
let freeSlots: number;
const servers: Server[] = [];
const clients: Socket[] = [];

const route = (target: Route["target"], term = 1): Route => ({
  replicaset: "set",
  port,
  target,
  term,
  safe: null,
});

/** Starts a fake database that echoes each chunk, prefixed with its name. */
async function database(name: string): Promise<NonNullable<Route["target"]> & { readonly server: Server }> {
  const server = createServer({ allowHalfOpen: true }, (socket) => {
    socket.on("data", (bytes) => socket.write(`${name}:${bytes.toString()}`));
    socket.on("end", () => socket.end("bye"));
    socket.on("error", () => socket.destroy());
  });
  servers.push(server);
  await once(server.listen(0, ADDRESS), "listening");
  return { host: ADDRESS, port: (server.address() as AddressInfo).port, server };
}

async function client(): Promise<Socket> {
  const socket = connect({ port, host: ADDRESS, allowHalfOpen: true });
  socket.on("error", () => {});
  clients.push(socket);
  await once(socket, "connect");
  return socket;
}

const nextChunk = async (socket: Socket): Promise<string> => String((await once(socket, "data"))[0]);

beforeEach(async () => {
  port = await freePort();
  freeSlots = Infinity;
  const admit = () => (freeSlots > 0 ? ((freeSlots -= 1), () => void (freeSlots += 1)) : null);
  set = new ReplicaSetPort({ admit, onChange: () => {}, tls: new ClientTls() }, route(null));
});
afterEach(() => {
  for (const socket of clients.splice(0)) socket.destroy();
  set.close();
  for (const server of servers.splice(0)) server.close();
});

const waitUntilOpen = () => vi.waitFor(async () => (await client()).destroy());

test("proxies bytes in both directions between client and primary", async () => {
  const { server: _, ...a } = await database("a");
  set.setRoute(route(a));
  set.listen([ADDRESS]);
  await waitUntilOpen();
  const socket = await client();
  socket.write("hello");
  expect(await nextChunk(socket)).toBe("a:hello");
  // A client that half-closes the connection still receives the responses.
  socket.end();
  expect(await text(socket)).toBe("bye");
  await vi.waitFor(() => expect(set.report).toMatchObject({ open: 0, sent: 5, got: 10, trouble: null }));
});

test("disconnects clients of a former primary and holds new ones until the next primary", async () => {
  const [{ server: _a, ...a }, { server: _b, ...b }] = [await database("a"), await database("b")];
  set.setRoute(route(a));
  set.listen([ADDRESS]);
  await waitUntilOpen();
  const first = await client();
  first.write("1");
  expect(await nextChunk(first)).toBe("a:1");
  const closed = once(first, "close");
  set.setRoute(route(null));
  first.resume().end();
  await closed;
  const second = await client();
  second.write("2");
  const response = nextChunk(second);
  expect(await Promise.race([response, new Promise((resolve) => setTimeout(resolve, 100, "waits"))])).toBe(
    "waits",
  );
  set.setRoute(route(b, 2));
  expect(await response).toBe("b:2");
  // A new term disconnects clients even if the primary is the same: it may have been a replica meanwhile.
  set.setRoute(route(b, 3));
  await once(second.resume(), "end");
});

test("retries a database that does not accept connections yet", async () => {
  const { server, ...a } = await database("a");
  server.close();
  set.setRoute(route(a));
  set.listen([ADDRESS]);
  await waitUntilOpen();
  const socket = await client();
  socket.write("hello");
  const response = nextChunk(socket);
  // The injected fault: the database refuses connections for this long.
  await new Promise((resolve) => setTimeout(resolve, 50));
  server.listen(a.port, ADDRESS);
  expect(await response).toBe("a:hello");
});

test("applies backpressure to the database when the client does not read", async () => {
  const chunk = Buffer.alloc(1024 * 1024);
  let sent = 0;
  const server = createServer((socket) => {
    socket.on("error", () => {});
    const send = (): void => {
      while (sent < 200 && !socket.destroyed) {
        sent += 1;
        if (!socket.write(chunk)) return void socket.once("drain", send);
      }
      socket.end();
    };
    send();
  });
  servers.push(server);
  await once(server.listen(0, ADDRESS), "listening");
  set.setRoute(route({ host: ADDRESS, port: (server.address() as AddressInfo).port }));
  set.listen([ADDRESS]);
  await vi.waitFor(() => client());
  const [socket] = clients as [Socket];
  // Wait to prove that the database cannot keep sending.
  await new Promise((resolve) => setTimeout(resolve, 300));
  expect(sent).toBeLessThan(50);
  let got = 0;
  socket.on("data", (bytes) => (got += bytes.length));
  await once(socket, "end");
  expect(got).toBe(200 * chunk.length);
});

test("reports a port in use, and listens once it is free", async () => {
  const other = createServer();
  servers.push(other);
  await once(other.listen(port, ADDRESS), "listening");
  set.listen([ADDRESS]);
  await vi.waitFor(() =>
    expect(set.report.trouble).toBe(`${ADDRESS}:${port}: the port is in use by another program`),
  );
  other.close();
  set.listen([ADDRESS]);
  await vi.waitFor(() => expect(set.report.trouble).toBeNull());
  await client();
});

test("closes a connection immediately when over the connection limit", async () => {
  set.listen([ADDRESS]);
  await waitUntilOpen();
  await vi.waitFor(() => expect(set.report.open).toBe(0));
  freeSlots = 1;
  const [first, second] = [await client(), await client()];
  await once(second.resume(), "end");
  expect(first.destroyed).toBe(false);
});
