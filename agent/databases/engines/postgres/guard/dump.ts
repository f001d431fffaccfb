import { once } from "node:events";
import type { Socket } from "node:net";
import { pipeline } from "node:stream/promises";

import { ADMIN_USER } from "#shared/databases/engines/postgres/server-settings.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { readSettings } from "./config-files.ts";
import { installationOfData } from "./data-directory.ts";
import { COMPLETE, DUMP_TRAILER_BYTES, type DumpRequest } from "./dump-messages.ts";
import { errorIn, startProgram } from "./programs.ts";

/** Serves a `DumpRequest`. pg_dump ends when the agent closes the connection. */
export async function sendDump({ database }: DumpRequest, socket: Socket): Promise<void> {
  const failure = await runDump(database, socket).catch(errorMessage);
  const trailer = Buffer.alloc(DUMP_TRAILER_BYTES, " ");
  trailer.write(failure === null ? COMPLETE : `error: ${failure}`);
  socket.end(trailer);
}

/** Only the superuser reads every row despite row-level security. Returns the reason for a failure. */
async function runDump(database: string, socket: Socket): Promise<string | null> {
  const { port = "" } = await readSettings();
  const name = database.replaceAll(/['\\]/g, String.raw`\$&`);
  const child = startProgram(
    await installationOfData(),
    [
      "pg_dump",
      "--format=custom",
      // The default level takes three times as long.
      "--compress=1",
      "--no-subscriptions",
      "--no-password",
      "--lock-wait-timeout=60s",
      // A socket's path is limited to 107 bytes.
      "--host=/proc/self/cwd",
      `--port=${port}`,
      `--username=${ADMIN_USER}`,
      // The database's owner can set defaults for every session.
      `--dbname=dbname='${name}' options='-c role=none'`,
    ],
    { stdio: ["ignore", "pipe", "pipe"] },
  );
  let output = "";
  child.stderr?.setEncoding("utf8").on("data", (text: string) => (output = (output + text).slice(-4096)));
  socket.once("close", () => child.kill());
  const [[code]] = await Promise.all([
    once(child, "close"),
    child.stdout && pipeline(child.stdout, socket, { end: false }),
  ]);
  return code === 0 ? null : errorIn(output);
}
