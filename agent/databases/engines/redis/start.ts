import { join, resolve } from "node:path";

import { WorkloadPath } from "#agent/files/workload-path.ts";
import { writeWhole } from "#agent/files/whole-file.ts";
import { runTool } from "#agent/programs/tool.ts";
import { DEFAULT_USER } from "#shared/databases/port-users.ts";
import { errorCode } from "#shared/lib/error-code.ts";
import { optionsIn, type ConfigBase } from "./data-files.ts";
import { includeAll } from "./included.ts";
import { isSince } from "./info.ts";
import { ownPassword } from "./logins.ts";
import { redisPrograms } from "./programs.ts";
import type { RedisMemory } from "./memory.ts";
import { mendAppendOnlyFile } from "./torn-append-only.ts";
import { AGENT_USER, passwordRule } from "./users.ts";

const VERSION_MS_MAX = 5000;

/** A database that nobody has configured yet takes no writes, and gives nobody its data, which may be none. */
const fileFor = (version: string, password: string): string => `# Written by muster, and from now on by Redis.
min-replicas-to-write 2147483647
repl-diskless-sync-delay 0
${[DEFAULT_USER, AGENT_USER]
  .map((name) => `user ${name} on ${passwordRule(password)} ~* ${channels(version)}+@all -psync -sync\n`)
  .join("")}`;

const channels = (version: string): string => (isSince(version, "6.2") ? "&* " : "");

/**
 * Sees to it that a Redis which the agent starts has a configuration file, and answers with what else it has to be told this time. A Redis that
 * is to read an append-only file, and finds none, begins without data, whatever lies beside it.
 *
 * @param memory that of its driver
 */
export async function prepareStart(
  file: string,
  workDir: string,
  memory: RedisMemory,
): Promise<readonly string[]> {
  const text = await WorkloadPath.entry(file)
    .readText()
    .catch((error: unknown) => {
      if (errorCode(error) === "ENOENT") return null;
      throw error;
    });
  if (text === null) {
    const password = await ownPassword(memory, AGENT_USER);
    await writeWhole(file, fileFor(await installedVersion(), password), 0o600);
    return [];
  }
  await keepWayIn(file, text, memory);
  const options = new Map(optionsIn(text));
  const isToRead = options.get("appendonly")?.toLowerCase() === "yes";
  // Where this fails, Redis says why it does not start.
  if (isToRead) await mendAppendOnlyFile(workDir, placeIn(options)).catch(() => {});
  return isToRead && !(await hasAppendOnlyFile(options, workDir)) ? ["--appendonly", "no"] : [];
}

/** Where the memory of the driver was lost, its user gets a password anew that the agent knows. */
async function keepWayIn(file: string, text: string, memory: RedisMemory): Promise<void> {
  const known = (await memory.read()).password;
  const hashOf = (user: string): string | undefined =>
    new RegExp(`^user ${user} on (?!.*\\bnopass\\b).*(#[0-9a-f]{64})`, "m").exec(text)?.[1];
  const own = hashOf(AGENT_USER);
  const hash = own ?? hashOf(DEFAULT_USER);
  if (hash === undefined || (known !== null && hash === passwordRule(known))) return;
  const password = await ownPassword(memory, own === undefined ? null : AGENT_USER);
  await writeWhole(file, text.replaceAll(hash, passwordRule(password)), 0o600);
}

/**
 * A Redis that has ended and begins with other data is to follow nobody until it is told to: whoever it followed would give it theirs.
 *
 * @param command the program with its configuration file, if it has one
 */
export async function startAlone(
  base: ConfigBase,
  command: readonly string[],
  memory: RedisMemory,
): Promise<void> {
  const path = fileOf(command, base.workDir);
  const { configured: isWritten } = await memory.read();
  if (path !== null) await includeAll(path, base, { isWritten, isAlone: true });
}

/** The same before each start of a command of the operator's: it goes on as Redis has written, whatever its file includes. */
export async function startAsWritten(
  base: ConfigBase,
  command: readonly string[],
  memory: RedisMemory,
): Promise<readonly string[]> {
  const path = fileOf(command, base.workDir);
  const { configured: isWritten } = await memory.read();
  if (path === null || !isWritten) return [];
  await includeAll(path, base, { isWritten, isAlone: false }).catch((error: unknown) => {
    // What follows the program may be something else, as for `env`.
    if (errorCode(error) !== "ENOENT") throw error;
  });
  return [];
}

/** Null: it has none, or that is not to be seen. */
export function fileOf([, file]: readonly string[], workDir: string): string | null {
  return file === undefined || file.startsWith("-") ? null : resolve(workDir, file);
}

function placeIn(options: ReadonlyMap<string, string>): { readonly name: string; readonly folder: string } {
  const name = options.get("appendfilename") ?? "appendonly.aof";
  return { name, folder: options.get("appenddirname") ?? "appendonlydir" };
}

/** From 7.0 on it is a folder with a list of its parts, made of the one file that older versions have. */
async function hasAppendOnlyFile(options: ReadonlyMap<string, string>, workDir: string): Promise<boolean> {
  const { name, folder } = placeIn(options);
  const root = new WorkloadPath(workDir);
  // Redis follows an operator's link to another disk. Starting it without that file would lose the data.
  if ((await root.below(folder).stat())?.isSymbolicLink() === true) return true;
  const found = await Promise.all(
    [join(folder, `${name}.manifest`), name].map((path) => root.below(path).stat()),
  );
  return found.some((file) => (file?.size ?? 0) > 0);
}

async function installedVersion(): Promise<string> {
  const { stdout } = await runTool([(await redisPrograms()).server, "--version"], {
    timeout: VERSION_MS_MAX,
  });
  return /\bv=(\d[\d.]*)/.exec(stdout)?.[1] ?? "";
}
