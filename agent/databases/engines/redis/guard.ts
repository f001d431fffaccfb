// oxlint-disable-next-line no-restricted-imports -- the guard's directory is private
import { closeSync, constants, openSync, readFileSync, writeSync } from "node:fs";
// oxlint-disable-next-line no-restricted-imports -- the guard's directory is private
import { readFile, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

import { writeWhole } from "#agent/files/whole-file.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { isAlive, type ProcessIdentity } from "#agent/supervision/identity.ts";
import { readPidFile } from "#agent/supervision/pid-file.ts";
import type { Supervisor } from "#agent/supervision/supervisor.ts";
import { uptimeMs } from "#agent/supervision/uptime.ts";
import { errorCode } from "#shared/lib/error-code.ts";

/** The program that ends the writes of a Redis with its lease. Its arguments stand there. It runs in a folder of its own. */
export const GUARD_FILE = fileURLToPath(new URL("./guard.sh", import.meta.url));

/** How often it is looked whether the guard has done its work, and for how long. Milliseconds. */
const ARMED_EVERY_MS = 2;
const ARMED_MS_MAX = 400;

/** Longest that a guard may take to end. Milliseconds. */
const END_MS = 1000;

/** What the system says of a pipe that nobody reads. */
const NOBODY: readonly (string | null)[] = ["ENOENT", "ENXIO", "EPIPE"];

/**
 * Makes room for a guard in its folder. An upgrade leaves that of version 0.2.0 running there: it goes on in a folder beside it until the new one has taken
 * its place. Answers with the path of that folder, which the new one has to be told.
 */
export async function setAside(supervisor: Supervisor, folder: string): Promise<string> {
  const former = `${folder}-0.2.0`;
  const running = await readPidFile(folder);
  if (running !== null && isAlive(running) && !(await commandOf(running)).includes(former)) {
    await supervisor.end(former, { timeoutMs: END_MS });
    await rm(former, { recursive: true, force: true });
    await rename(folder, former);
  }
  return former;
}

async function commandOf({ pid }: ProcessIdentity): Promise<readonly string[]> {
  return (await readFile(`/proc/${pid}/cmdline`, "utf8")).split("\0");
}

/** Writes down what the guard in this folder has to say when it seals its Redis, in the form in which Redis reads any argument. */
export async function noteForSeal(folder: string, commands: readonly (readonly string[])[]): Promise<void> {
  const text = (part: string): string => `$${Buffer.byteLength(part)}\r\n${part}\r\n`;
  const said = commands.map((command) => `*${command.length}\r\n${command.map(text).join("")}`).join("");
  const path = join(folder, "silence");
  if (said === "") await rm(path, { force: true });
  else await writeWhole(path, said, 0o600);
}

/** What the guard is told when clients have used up all connections of Redis, and the agent needs one. */
export const ROOM = "room";

/**
 * Tells the guard in this folder when the lease ends, in milliseconds since the machine has started. False when none runs there. Synchronous, as it
 * never blocks: otherwise it would wait in a line behind what others write to a slow disk, for longer than a lease lasts.
 */
export function tellGuard(folder: string, what: number | typeof ROOM): boolean {
  try {
    const pipe = openSync(join(folder, "lease"), constants.O_WRONLY | constants.O_NONBLOCK);
    try {
      writeSync(pipe, `${what === ROOM ? what : Math.floor(what)}\n`);
    } finally {
      closeSync(pipe);
    }
    return true;
  } catch (error) {
    if (!NOBODY.includes(errorCode(error))) throw error;
    return false;
  }
}

/** Waits until Redis itself would end its writes with this lease. False when the guard does not manage to tell it, or the lease has ended. */
export async function untilArmed(
  folder: string,
  untilMs: number,
  { clock }: { readonly clock: Clock },
): Promise<boolean> {
  const lateMs = clock.monotonicMs() + ARMED_MS_MAX;
  while (clock.monotonicMs() < lateMs && uptimeMs() < untilMs) {
    if (armedUntilMs(folder) >= Math.floor(untilMs)) return true;
    await clock.sleep(ARMED_EVERY_MS);
  }
  return false;
}

/** When Redis would end its writes by itself. */
function armedUntilMs(folder: string): number {
  try {
    return Number(readFileSync(join(folder, "armed"), "utf8"));
  } catch {
    return 0; // No guard has run there yet.
  }
}
