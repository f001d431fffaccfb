import { once } from "node:events";
import { rm } from "node:fs/promises";
import { createServer, type Socket } from "node:net";
import { createInterface } from "node:readline";

import { sendDump } from "./dump.ts";
import { Guard } from "./guard.ts";
import { GUARD_SOCKET, type GuardReply } from "./messages.ts";
import { parseRequest } from "./parse-request.ts";
import { startReaper } from "./server-processes.ts";

// The guard: the main process of a PostgreSQL replica's unit, running as the same user as the server. It starts the
// server, works on its files, and enforces its lease even if every other process of muster's is gone. The agent's
// driver decides; see ../driver.ts. If the server crashes, the guard exits, so that the agent sees one process fail.
// state-machine.ts explains its modes.

const REQUEST_BYTES_MAX = 16 * 2 ** 20;
const NOT_UNDERSTOOD =
  "PostgreSQL's guard does not understand the request; if an older muster has started the replica, restart it";

const guard: Guard = new Guard({
  onPostmaster: startReaper(() =>
    guard.fail("the process that would end the server after the guard has exited"),
  ),
});

async function respond(line: string, socket: Socket): Promise<void> {
  const request = parseRequest(line);
  if (request?.type === "dump") return sendDump(request, socket);
  const reply: GuardReply =
    request === null
      ? { ...(await guard.respond({ type: "state" })), error: NOT_UNDERSTOOD }
      : await guard.respond(request);
  socket.end(`${JSON.stringify(reply)}\n`);
}

function serve(socket: Socket): void {
  const close = (): void => void socket.destroy();
  socket.on("error", close).on("data", () => socket.bytesRead > REQUEST_BYTES_MAX && close());
  createInterface(socket)
    .on("error", close)
    .once("line", (line) => void respond(line, socket).catch(close));
}

process.on("SIGTERM", () => guard.terminate());

await guard.start();
await rm(GUARD_SOCKET, { force: true });
await once(createServer(serve).listen(GUARD_SOCKET), "listening");
