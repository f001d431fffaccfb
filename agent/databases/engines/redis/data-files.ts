// oxlint-disable-next-line no-restricted-imports -- lists names, which Locate checks
import { glob } from "node:fs/promises";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Locate } from "#agent/databases/engines/untrusted-paths.ts";
import type { DataFiles } from "#agent/databases/engines/data-files.ts";
import { POSITION_FILE } from "./replication-position-file.ts";

const DEFAULT_FILE_NAMES = {
  dbfilename: "dump.rdb",
  appendfilename: "appendonly.aof",
  appenddirname: "appendonlydir",
};
/** Temporary files that Redis leaves behind when it exits during a write. */
const TEMPORARY = /^temp-.*\.(?:rdb|aof)$/;
/** The exact names that Redis gives an unfinished snapshot, full sync and append-only file. It never loads them. */
const UNFINISHED = /^temp-(?:\d+(?:\.\d+)?\.rdb|rewriteaof-(?:bg-)?\d+\.aof)$/;
const UNFINISHED_INCREMENT = "appendonlydir/temp-appendonly.aof.incr";
export const INCLUDE_DEPTH_MAX = 16;

export interface ConfigBase {
  readonly workDir: string;
  readonly locate: Locate;
}

/**
 * Returns Redis's data files according to its config file, which Redis rewrites after each change.
 *
 * @param command The command line, whose options override the config file.
 * @param isOwn Whether this is the agent's default command.
 */
export async function redisFiles(
  base: ConfigBase,
  command: readonly string[],
  isOwn = false,
): Promise<DataFiles> {
  const options = await startOptions(base, command);
  const dir = isOwn ? "." : (options.get("dir") ?? ".");
  const directory = dir === "." ? new WorkloadPath(base.workDir) : await base.locate(dir);
  const dataNames = new Set([POSITION_FILE]);
  for (const [option, name] of Object.entries(DEFAULT_FILE_NAMES)) dataNames.add(options.get(option) ?? name);
  const names = (await directory.list()).filter((name) => dataNames.has(name) || TEMPORARY.test(name));
  // With the agent's default command, startup-config.ts makes Redis load a restored dump.
  const ignoresDump = !isOwn && options.get("appendonly")?.toLowerCase() === "yes";
  const obstacle = ignoresDump
    ? "the database's command starts Redis with `appendonly yes`, so Redis would ignore the restored backup; set `appendonly no` first"
    : null;
  const dump = { name: options.get("dbfilename") ?? DEFAULT_FILE_NAMES.dbfilename, obstacle };
  // A full sync is stored twice: as the received dump, and then in the new append-only file.
  return { directory, names, spaceFactor: 2.2, dump };
}

/** Removes the files that a killed Redis was writing. No Redis may be running in the directory. */
export async function removeUnfinishedFiles(workDir: string): Promise<void> {
  const directory = new WorkloadPath(workDir);
  const names = (await directory.list()).filter((name) => UNFINISHED.test(name));
  for (const name of [...names, UNFINISHED_INCREMENT]) {
    const file = directory.below(name);
    if ((await file.stat())?.isFile() === true) await file.remove();
  }
}

export async function startOptions(
  base: ConfigBase,
  [, ...words]: readonly string[],
): Promise<ReadonlyMap<string, string>> {
  const file = words[0]?.startsWith("-") === false ? words[0] : null;
  const written = file === null ? [] : await readConfig(file, base);
  const flags = words.join(" ").matchAll(/--([\w-]+) ([^-]\S*)/g);
  return new Map([...written, ...[...flags].map(([, name = "", value = ""]) => [name, value] as const)]);
}

type Option = readonly [name: string, value: string];

/** Reads the options of a config file and its includes, in the order in which Redis reads them. */
async function readConfig(file: string, base: ConfigBase, depthMax = INCLUDE_DEPTH_MAX): Promise<Option[]> {
  const options: Option[] = [];
  for (const option of parseConfig(await (await base.locate(file, "include")).readText())) {
    const [name, value] = option;
    if (name !== "include") options.push(option);
    else if (depthMax > 0)
      for (const path of await globFiles(value, base.workDir))
        options.push(...(await readConfig(path, base, depthMax - 1)));
  }
  return options;
}

export async function globFiles(pattern: string, workDir: string): Promise<readonly string[]> {
  const found: string[] = [];
  for await (const path of glob(pattern, { cwd: workDir })) found.push(path);
  return found.toSorted();
}

/** Yields the options in a Redis config text, unquoted. For a repeated name, the last value applies. */
export function* parseConfig(text: string): Generator<Option> {
  for (const [, name = "", , value = ""] of text.matchAll(/^[ \t]*([\w-]+)[ \t]+(["']?)(.*?)\2[ \t\r]*$/gm))
    yield [name.toLowerCase(), value];
}
