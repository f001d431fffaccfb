import { once } from "node:events";
import { createServer, type AddressInfo, type Socket } from "node:net";

import { expect, test } from "vitest";

import { runHealthCheck } from "#agent/services/run-health-check.ts";

const CONNECT = { everyS: 2, timeoutS: 30, fall: 3, isTls: false, http: null, id: 1, isContinuous: false };
const REFUSED = "the container refuses connections at its container_port";

test.each<[string, (socket: Socket) => unknown, string | null]>([
  ["stays open", (socket) => socket.resume(), null],
  ["gets a greeting", (socket) => socket.end("hello"), null],
  ["is closed", (socket) => socket.end(), REFUSED],
])("a connection to a forwarded port that %s", async (_what, serve, failure) => {
  await using server = createServer((socket) => serve(socket.on("error", () => undefined))).listen(
    0,
    "127.0.0.1",
  );
  await once(server, "listening");
  const target = { host: "127.0.0.1", port: (server.address() as AddressInfo).port };
  expect(await runHealthCheck(CONNECT, { ...target, isForwarded: true })).toBe(failure);
  expect(await runHealthCheck(CONNECT, target)).toBeNull();
});
