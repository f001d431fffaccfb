import { mkdtempSync, rmSync } from "node:fs";
import { createServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, onTestFinished, test } from "vitest";

import { privilegedClient } from "#agent/host/supervision/root-helper-client.ts";

const STATUS_REQUEST = { do: "tell", unit: "instance-a" } as const;

function fakeRootHelper(onConnection: (connection: Socket) => void) {
  const directory = mkdtempSync(join(tmpdir(), "muster-helper-"));
  const socket = join(directory, "socket");
  const server = createServer({ pauseOnConnect: true }, onConnection);
  onTestFinished(() => {
    server.close();
    rmSync(directory, { recursive: true });
  });
  return { send: privilegedClient(socket), listen: () => server.listen(socket) };
}

test("throttles requests for 512 instances without delaying signals or database requests", async () => {
  const release = Promise.withResolvers<void>();
  let received = 0;
  const { send, listen } = fakeRootHelper((connection) => {
    connection.resume().once("data", (line) => {
      if (!String(line).includes('"tell","unit":"instance-a"')) return void connection.end("{}\n");
      received += 1;
      void release.promise.then(() => connection.end("{}\n"));
    });
  });
  listen();
  const all = Promise.all(Array.from({ length: 512 }, () => send(STATUS_REQUEST)));
  await send({ do: "signal", unit: "instance-a", signal: "SIGKILL" });
  await send({ do: "tell", unit: "database-a" });
  expect(received).toBeLessThanOrEqual(8);
  release.resolve();
  await all;
  expect(received).toBe(512);
});

test("retries a request while the socket is missing or closes without reading", async () => {
  let connections = 0;
  const { send, listen } = fakeRootHelper((connection) => {
    connections += 1;
    if (connections === 1) connection.destroy();
    else connection.resume().once("data", () => connection.end('{"pid":7}\n'));
  });
  const response = send(STATUS_REQUEST);
  setImmediate(listen);
  expect(await response).toEqual({ pid: 7 });
});

test("does not retry a request that the root helper has read", async () => {
  const { send, listen } = fakeRootHelper((connection) =>
    connection.resume().once("data", () => connection.destroy()),
  );
  listen();
  await expect(send(STATUS_REQUEST)).rejects.toThrow("exited without responding");
});
