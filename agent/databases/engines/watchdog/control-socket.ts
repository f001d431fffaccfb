import { once } from "node:events";
// oxlint-disable-next-line no-restricted-imports -- the watchdog's directory is private
import { access, open, rm } from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { join } from "node:path";

import { errorCode } from "#shared/lib/system-error-code.ts";
import { DELEGATIONS_FILE, WATCHDOG_SOCKET } from "./messages.ts";

/** Connects to the watchdog in a directory. */
export async function connectToWatchdog(path: string, signal?: AbortSignal): Promise<Socket> {
  // The descriptor keeps the socket's path within the limit of 108 bytes.
  await using directory = await open(path);
  const socket = connect(`/proc/self/fd/${directory.fd}/${WATCHDOG_SOCKET}`).on("error", () => {});
  try {
    await once(socket, "connect", { signal });
    return socket;
  } catch (error) {
    socket.destroy();
    throw error;
  }
}

/** Whether a watchdog is listening in the directory, even a hung one. */
export async function isListening(directory: string): Promise<boolean> {
  try {
    (await connectToWatchdog(directory)).destroy();
    return true;
  } catch (error) {
    // The backlog of a hung watchdog is full.
    if (errorCode(error) === "EAGAIN") return true;
    if (["ECONNREFUSED", "ENOENT"].includes(errorCode(error) ?? "")) return false;
    throw error;
  }
}

/**
 * Keeps the next watchdog from resuming the stored delegations. Returns false if one has started meanwhile, which may
 * have read them: a watchdog listens before it reads the file, and then writes it again.
 */
export async function revokeDelegations(directory: string): Promise<boolean> {
  const file = join(directory, DELEGATIONS_FILE);
  if (await isListening(directory)) return false;
  await rm(file, { force: true });
  if (await isListening(directory)) return false;
  return access(file).then(
    () => false,
    () => true,
  );
}
