import { once } from "node:events";
import { createServer, type Server } from "node:http";
import { createServer as createHttpsServer } from "node:https";
import { connect, type AddressInfo, type Socket } from "node:net";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { handleMalformedRequests } from "#agent/api/http/malformed-requests.ts";

const LIMIT_MS = 50;
const REQUEST = "GET / HTTP/1.1\r\nhost: any\r\n\r\n";

let server: Server;
beforeEach(async () => {
  const limits = {
    headersTimeout: LIMIT_MS,
    requestTimeout: LIMIT_MS,
    connectionsCheckingInterval: LIMIT_MS / 5,
  };
  server = createServer(limits, (_, response) => response.end("here"));
  await serve();
});
afterEach(() => server.close());

async function serve(): Promise<void> {
  handleMalformedRequests(server, { lingerMs: LIMIT_MS });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
}

/** Returns a client socket that the server has accepted and that has sent nothing yet. */
async function caller(): Promise<Socket> {
  const known = once(server, "connection");
  const socket = connect((server.address() as AddressInfo).port, "127.0.0.1");
  await Promise.all([known, once(socket, "connect")]);
  return socket;
}

async function statusOf(socket: Socket): Promise<string | undefined> {
  const [response] = (await once(socket, "data")) as [Buffer];
  socket.destroy();
  return String(response).split("\r\n")[0];
}

/** Blocks the process for `ms`, as SIGSTOP would. */
function blockEventLoop(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

describe("the request timeout", () => {
  test("returns 408 if no request arrives", async () => {
    expect(await statusOf(await caller())).toBe("HTTP/1.1 408 Request Timeout");
  });

  test("returns 408 for an incomplete request", async () => {
    const socket = await caller();
    socket.write(REQUEST.slice(0, -2));
    expect(await statusOf(socket)).toBe("HTTP/1.1 408 Request Timeout");
  });

  test("does not affect a request that arrived during a process stall", async () => {
    const socket = await caller();
    socket.write(REQUEST);
    blockEventLoop(LIMIT_MS * 3);
    expect(await statusOf(socket)).toBe("HTTP/1.1 200 OK");
  });

  test("returns 408 for a request that stays incomplete after a stall", async () => {
    const socket = await caller();
    socket.write(REQUEST.slice(0, -2));
    blockEventLoop(LIMIT_MS * 3);
    expect(await statusOf(socket)).toBe("HTTP/1.1 408 Request Timeout");
  });
});

test("non-HTTP data gets 400", async () => {
  const socket = await caller();
  socket.write("hello\r\n\r\n");
  expect(await statusOf(socket)).toBe("HTTP/1.1 400 Bad Request");
});

describe("the server closes a connection", () => {
  /** Connects a client that sends nothing and never disconnects. Resolves once the server closes the socket. */
  async function waitForServerClose(): Promise<void> {
    const known = once(server, "connection") as Promise<[Socket]>;
    const { port } = server.address() as AddressInfo;
    const caller = connect({ port, host: "127.0.0.1", allowHalfOpen: true }).resume();
    const [accepted] = await known;
    await once(accepted, "close");
    caller.destroy();
  }

  test("when the client stays connected after a 408", async () => {
    await waitForServerClose();
  });

  test("when the TLS handshake times out", async () => {
    server.close();
    server = createHttpsServer({ handshakeTimeout: LIMIT_MS });
    await serve();
    await waitForServerClose();
  });
});
