import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { connect, createServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";

import { expect, onTestFinished, test } from "vitest";

import { privilegedClient } from "#agent/host/supervision/root-helper-client.ts";
import type { PrivilegedRequest, PrivilegedResponse } from "#agent/ports/privileged.ts";
import { serveConnection, type ConnectionLimits } from "#agent/privileged/connection.ts";

const STATUS = { do: "tell", unit: "instance-a" } as const;
const SLOW = { do: "weigh", unit: "instance-a", folders: [] } as const;
const HOUR_MS = 3_600_000;

/** Serves each connection like a root helper's process. A response's `pid` is the number of its connection. */
function rootHelpers(limits: Partial<ConnectionLimits> = {}) {
  const directory = mkdtempSync(join(tmpdir(), "muster-helper-"));
  const socket = join(directory, "socket");
  const slow = Promise.withResolvers<PrivilegedResponse>();
  const connections: Socket[] = [];
  const exits: Promise<unknown>[] = [];
  const server = createServer((connection) => {
    const pid = connections.push(connection);
    const handle = async (request: PrivilegedRequest) => (request.do === SLOW.do ? slow.promise : { pid });
    const served = serveConnection(
      { input: connection, output: connection, handle, handOver: async () => undefined },
      { idleMs: HOUR_MS, reuseMs: HOUR_MS, requestMs: HOUR_MS, ...limits },
    );
    exits.push(served.then(() => connection.destroy()));
  }).listen(socket);
  onTestFinished(() => {
    for (const connection of connections) connection.destroy();
    server.close();
    rmSync(directory, { recursive: true });
  });
  const sendRaw = (data: string): Socket => {
    const connection = connect(socket);
    connection.write(data);
    return connection;
  };
  return { send: privilegedClient(socket), sendRaw, finishSlow: slow.resolve, exits };
}

test("one helper serves consecutive requests, validates each, and exits after a failure", async () => {
  const { send } = rootHelpers();
  expect([await send(STATUS), await send(STATUS)]).toEqual([{ pid: 1 }, { pid: 1 }]);
  await expect(send({ ...STATUS, unit: "fence-instances" })).rejects.toThrow("bad unit name");
  expect(await send(STATUS)).toEqual({ pid: 2 });
});

test("a slow request delays no other, and its long response arrives whole", async () => {
  const { send, finishSlow } = rootHelpers();
  await send(STATUS);
  const slow = send(SLOW);
  expect(await send({ do: "signal", unit: "instance-a", signal: "SIGKILL" })).toEqual({ pid: 2 });
  const output = "é\n".repeat(100_000);
  finishSlow({ output });
  expect(await slow).toEqual({ output });
});

test("a helper exits when idle, and a request sent at that moment reaches the next", async () => {
  const { send, exits } = rootHelpers({ idleMs: 100 });
  const { pid = 0 } = await send(STATUS);
  await Promise.all(exits);
  expect((await send(STATUS)).pid).toBeGreaterThan(pid);
});

test("a helper takes no further request near the end of its lifetime", async () => {
  const { send } = rootHelpers({ reuseMs: 0 });
  expect([await send(STATUS), await send(STATUS)]).toEqual([{ pid: 1 }, { pid: 2 }]);
});

test("a helper exits when a request is overdue", async () => {
  const { send, exits } = rootHelpers({ requestMs: 1 });
  await expect(send(SLOW)).rejects.toThrow("did not finish the request in time");
  await Promise.all(exits);
});

test("a helper exits when its agent disconnects", async () => {
  const { sendRaw, exits } = rootHelpers();
  const connection = sendRaw(`${JSON.stringify({ ...STATUS, keepAlive: true })}\n`);
  await once(connection, "data");
  connection.destroy();
  await expect(Promise.all(exits)).resolves.toHaveLength(1);
});

test("refuses an overlong request", async () => {
  expect(await text(rootHelpers().sendRaw("x".repeat(256 * 1024 + 1)))).toContain("too long");
});
