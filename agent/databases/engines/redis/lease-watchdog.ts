// oxlint-disable-next-line no-restricted-imports -- the guard's directory is private
import { closeSync, constants, openSync, readFileSync, writeSync } from "node:fs";
// oxlint-disable-next-line no-restricted-imports -- the guard's directory is private
import { readFile, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { isAlive, type ProcessIdentity } from "#agent/host/supervision/process-identity.ts";
import { readPidFile } from "#agent/host/supervision/pid-file.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { encode } from "#shared/databases/discovery/resp-encoder.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

/** The script that stops Redis writes on lease expiry. It documents its arguments and has its own directory. */
export const WATCHDOG_SCRIPT = fileURLToPath(new URL("./guard.sh", import.meta.url));

const ARMED_POLL_INTERVAL_MS = 2;
const ARMED_MS_MAX = 400;

const STOP_TIMEOUT_MS = 1000;

const NO_READER_CODES: readonly (string | null)[] = ["ENOENT", "ENXIO", "EPIPE"];

/**
 * Moves a version 0.2.0 watchdog, left running by an upgrade, to a sibling directory, where it runs until the new
 * watchdog takes over. Returns that directory, which the new watchdog needs as an argument.
 */
export async function moveLegacyWatchdog(supervisor: Supervisor, directory: string): Promise<string> {
  const legacyDirectory = `${directory}-0.2.0`;
  const running = await readPidFile(directory);
  if (running !== null && isAlive(running) && !(await commandOf(running)).includes(legacyDirectory)) {
    await supervisor.end(legacyDirectory, { timeoutMs: STOP_TIMEOUT_MS });
    await rm(legacyDirectory, { recursive: true, force: true });
    await rename(directory, legacyDirectory);
  }
  return legacyDirectory;
}

async function commandOf({ pid }: ProcessIdentity): Promise<readonly string[]> {
  return (await readFile(`/proc/${pid}/cmdline`, "utf8")).split("\0");
}

/** Stores, RESP-encoded, the extra commands that the watchdog sends when it fences Redis. */
export async function writeFenceCommands(
  directory: string,
  commands: readonly (readonly string[])[],
): Promise<void> {
  const encoded = commands.map((command) => encode(command, 2)).join("");
  const path = join(directory, "silence");
  if (encoded === "") await rm(path, { force: true });
  else await writeFileAtomic(path, encoded, 0o600);
}

/** Message to the watchdog when Redis is at `maxclients` and the agent needs a connection. */
export const RAISE_CLIENT_LIMIT = "room";

/**
 * Sends the lease expiry (ms since boot) to the watchdog. Returns false if none is running. The write never blocks and
 * is synchronous, because an async one could queue behind slow disk I/O for longer than a lease.
 */
export function notifyWatchdog(directory: string, message: number | typeof RAISE_CLIENT_LIMIT): boolean {
  try {
    const pipe = openSync(join(directory, "lease"), constants.O_WRONLY | constants.O_NONBLOCK);
    try {
      writeSync(pipe, `${message === RAISE_CLIENT_LIMIT ? message : Math.floor(message)}\n`);
    } finally {
      closeSync(pipe);
    }
    return true;
  } catch (error) {
    if (!NO_READER_CODES.includes(errorCode(error))) throw error;
    return false;
  }
}

/** Waits until the lease expiry is armed in Redis. Returns false on timeout or if the lease has expired. */
export async function waitUntilArmed(
  directory: string,
  untilMs: number,
  { clock }: { readonly clock: Clock },
): Promise<boolean> {
  const deadlineMs = clock.monotonicMs() + ARMED_MS_MAX;
  while (clock.monotonicMs() < deadlineMs && uptimeMs() < untilMs) {
    if (armedUntilMs(directory) >= Math.floor(untilMs)) return true;
    await clock.sleep(ARMED_POLL_INTERVAL_MS);
  }
  return false;
}

/** Returns the time at which Redis will stop accepting writes by itself. */
function armedUntilMs(directory: string): number {
  try {
    return Number(readFileSync(join(directory, "armed"), "utf8"));
  } catch {
    return 0; // No lease watchdog has run for this Redis yet.
  }
}
