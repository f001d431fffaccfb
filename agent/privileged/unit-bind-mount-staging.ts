import { spawn } from "node:child_process";
import { chownSync, mkdirSync, mkdtempSync, writeFileSync } from "node:fs";
import { text } from "node:stream/consumers";

import { pinArguments, secretFile, variablesFile, variablesText } from "./systemd-units.ts";

// systemd resolves the paths in a unit's settings after the helper has checked them, and the agent could swap them in
// between. So each start gets a stage: a new root-owned directory with the unit's variables and bind mounts of the
// checked directories.

const STAGES = "/run/muster-privileged";

export interface CheckedDirectory {
  readonly path: string;
  /** The directory's `DEVICE:INODE` at the time the root helper checked it. */
  readonly identity: string;
}

/** Creates a staging directory and returns its path. pin.sh removes it when this process exits for any reason. */
export async function createStage(
  variables: Readonly<Record<string, string>>,
  directories: readonly CheckedDirectory[] = [],
): Promise<string> {
  mkdirSync(STAGES, { recursive: true, mode: 0o700 });
  const stage = mkdtempSync(`${STAGES}/`);
  const pairs = directories.flatMap(({ identity, path }) => [identity, path]);
  const holder = spawn("systemd-run", pinArguments([stage, ...pairs]));
  const errors = text(holder.stderr);
  const { done } = await holder.stdout[Symbol.asyncIterator]().next();
  if (done === true) throw new Error((await errors).trim() || "the unit's directories cannot be mounted");
  writeFileSync(variablesFile(stage), variablesText(variables), { mode: 0o600, flag: "wx" });
  return stage;
}

/** Adds files, given in base64, that only a unit's user can read. Its mounts keep them after the stage is removed. */
export function stageSecrets(stage: string, files: Readonly<Record<string, string>>, user: number): void {
  for (const [name, data] of Object.entries(files)) {
    writeFileSync(secretFile(stage, name), data, { encoding: "base64", mode: 0o400, flag: "wx" });
    chownSync(secretFile(stage, name), user, user);
  }
}
