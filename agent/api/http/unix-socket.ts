import type { Server } from "node:http";
import { chmod, lstat, rename, rm } from "node:fs/promises";
import { connect } from "node:net";
import { dirname } from "node:path";

import { makeDirectory } from "#agent/lib/files/make-directory.ts";

/** Owner and group only: anyone who can open the socket is an administrator. */
const SOCKET_MODE = 0o660;
const PROBE_MS_MAX = 1000;

/**
 * Listens on a unix socket and returns a disposable that removes it. Replaces a stale socket; throws for a live socket
 * or any other file. Binds under a temporary name and renames, so that the mode is set before clients connect.
 */
export async function listenOnUnixSocket(server: Server, path: string): Promise<AsyncDisposable> {
  await makeDirectory(dirname(path), 0o750);
  await refuseIfTaken(path);
  const temporary = `${path}.${process.pid}`;
  await rm(temporary, { force: true });
  await new Promise<void>((resolve, reject) => {
    server.once("error", reject);
    server.listen({ path: temporary }, () => {
      server.off("error", reject);
      resolve();
    });
  });
  await chmod(temporary, SOCKET_MODE);
  await rename(temporary, path);
  const { ino } = await lstat(path);
  return {
    [Symbol.asyncDispose]: async () => {
      // Leave the file if another agent has replaced the socket.
      const found = await lstat(path).catch(() => null);
      if (found?.ino === ino) await rm(path, { force: true });
    },
  };
}

async function refuseIfTaken(path: string): Promise<void> {
  const found = await lstat(path).catch(() => null);
  if (found === null) return;
  if (!found.isSocket()) throw new Error(`${path} exists and is not a socket`);
  if (await isListening(path)) throw new Error(`${path} is in use by another process`);
}

function isListening(path: string): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const socket = connect({ path });
    // A connect timeout means that a process still holds the socket.
    socket.setTimeout(PROBE_MS_MAX, () => {
      socket.destroy();
      resolve(true);
    });
    socket.once("connect", () => {
      socket.destroy();
      resolve(true);
    });
    socket.once("error", (error: NodeJS.ErrnoException) => {
      if (error.code === "ECONNREFUSED" || error.code === "ENOENT") resolve(false);
      else reject(new Error(`${path} exists but cannot be opened: ${error.message}`, { cause: error }));
    });
  });
}
