import { spawn } from "node:child_process";
import { chmodSync, chownSync, mkdirSync, mkdtempSync, writeFileSync } from "node:fs";
import type { Writable } from "node:stream";
import { text } from "node:stream/consumers";

import { passwdFile, pinArguments, secretFile, variablesFile, variablesText } from "./systemd-units.ts";

// systemd resolves the paths in a unit's settings after the helper has checked them, and the agent could swap them in
// between. So each start gets a stage: a new root-owned directory with the unit's variables and bind mounts of the
// checked directories.

const STAGES = "/run/muster-privileged";

export interface CheckedDirectory {
  readonly path: string;
  /** The directory's `DEVICE:INODE` at the time the root helper checked it. */
  readonly identity: string;
}

/** The unit that runs pin.sh. It starts with this process's first stage, and ends with this process. */
interface Holder {
  readonly input: Writable;
  readonly replies: AsyncIterator<unknown>;
  readonly errors: Promise<string>;
}
let holder: Holder | undefined;

function startHolder(): Holder {
  const { stdin, stdout, stderr } = spawn("systemd-run", pinArguments());
  stdin.on("error", () => undefined); // pin.sh has exited, which also ends its replies.
  return { input: stdin, replies: stdout[Symbol.asyncIterator](), errors: text(stderr) };
}

/** Creates a staging directory. pin.sh removes it on disposal, or when this process exits for any reason. */
export async function createStage(
  variables: Readonly<Record<string, string>>,
  directories: readonly CheckedDirectory[] = [],
): Promise<Disposable & { readonly path: string }> {
  mkdirSync(STAGES, { recursive: true, mode: 0o700 });
  const stage = mkdtempSync(`${STAGES}/`);
  const pairs = directories.flatMap(({ identity, path }) => [identity, path]);
  const { input, replies, errors } = (holder ??= startHolder());
  input.write(`${[stage, ...pairs].join("\0")}\0\0`);
  const { done } = await replies.next();
  if (done === true) throw new Error((await errors).trim() || "the unit's directories cannot be mounted");
  writeFileSync(variablesFile(stage), variablesText(variables), { mode: 0o600, flag: "wx" });
  return { path: stage, [Symbol.dispose]: () => void input.write("\0") };
}

/** Adds files, given in base64, that only a unit's user can read. Its mounts keep them after the stage is removed. */
export function stageSecrets(stage: string, files: Readonly<Record<string, string>>, user: number): void {
  for (const [name, data] of Object.entries(files)) {
    writeFileSync(secretFile(stage, name), data, { encoding: "base64", mode: 0o400, flag: "wx" });
    chownSync(secretFile(stage, name), user, user);
  }
}

/** Adds a user database for a unit, which cannot reach systemd's own to look up its dynamic user. */
export function stageUserEntry(stage: string, user: number): void {
  writeFileSync(passwdFile(stage), `workload:x:${user}:${user}::/:/usr/sbin/nologin\n`, { flag: "wx" });
  chmodSync(passwdFile(stage), 0o444);
}
