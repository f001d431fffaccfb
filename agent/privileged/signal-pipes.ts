import { execFile } from "node:child_process";
import { chownSync, existsSync, mkdirSync, rmSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { signalPipesOf } from "#agent/ports/privileged.ts";

// The agent's user cannot signal a unit's processes. Two named pipes let it stop and continue them, even by dying.

const SCRIPT = fileURLToPath(new URL("./signal-pipes.pl", import.meta.url));
const PERL = "/usr/bin/perl";
export const SIGNAL_PIPES_MOUNT_POINT = "/run/signals";

/** What precedes the command of a unit that has signal pipes. The variable keeps locale warnings out of its log. */
export const SIGNAL_PIPES_LAUNCHER = ["env", "PERL_BADLANG=0", PERL, SCRIPT, SIGNAL_PIPES_MOUNT_POINT];

/**
 * Creates new pipes, which only the agent's user can write and only the unit's group can read. Returns false on a host
 * without Perl, where the unit runs without them.
 */
export async function createSignalPipes(unit: string, writer: number, readers: number): Promise<boolean> {
  removeSignalPipes(unit);
  if (!existsSync(PERL)) return false;
  const directory = signalPipesOf(unit);
  const pipes = ["STOP", "CONT"].map((signal) => `${directory}/${signal}`);
  mkdirSync(directory, { recursive: true, mode: 0o755 });
  await promisify(execFile)("mkfifo", ["--mode=240", ...pipes]);
  for (const pipe of pipes) chownSync(pipe, writer, readers);
  return true;
}

export function removeSignalPipes(unit: string): void {
  rmSync(signalPipesOf(unit), { recursive: true, force: true });
}
