// oxlint-disable-next-line no-restricted-imports -- lists names, which Locate checks
import { glob } from "node:fs/promises";

import { WorkloadPath } from "#agent/files/workload-path.ts";
import type { Locate } from "#agent/databases/engines/locate.ts";
import type { DataFiles } from "#agent/databases/engines/data-files.ts";
import { POSITION_FILE } from "./position-file.ts";

/** Options that name them, with what Redis takes when it is told nothing else. */
const NAMES = { dbfilename: "dump.rdb", appendfilename: "appendonly.aof", appenddirname: "appendonlydir" };
/** What Redis was writing when it ended. */
const TEMPORARY = /^temp-.*\.(?:rdb|aof)$/;
/** How deep configuration files may include each other. */
export const INCLUDES_MAX = 16;

/** Where relative paths in a configuration begin, and what checks them. */
export interface ConfigBase {
  readonly workDir: string;
  readonly locate: Locate;
}

/**
 * As its configuration file has them, which Redis rewrites after each change.
 *
 * @param command the program with that file, and with options that count more
 * @param isOwn whether that is the agent's own
 */
export async function redisFiles(
  base: ConfigBase,
  command: readonly string[],
  isOwn = false,
): Promise<DataFiles> {
  const options = await startOptions(base, command);
  const dir = isOwn ? "." : (options.get("dir") ?? ".");
  const folder = dir === "." ? new WorkloadPath(base.workDir) : await base.locate(dir);
  const called = new Set([POSITION_FILE]);
  for (const [option, name] of Object.entries(NAMES)) called.add(options.get(option) ?? name);
  const names = (await folder.list()).filter((name) => called.has(name) || TEMPORARY.test(name));
  // The agent's own command sees to it: see start.ts.
  const isOverlooked = !isOwn && options.get("appendonly")?.toLowerCase() === "yes";
  const obstacle = isOverlooked
    ? "its command starts Redis with `appendonly yes`, which would not read a backup: set that to no first"
    : null;
  const dump = { name: options.get("dbfilename") ?? NAMES.dbfilename, obstacle };
  // What its master sends is a file of its own at first, and then the new append-only file as well.
  return { folder, names, spread: 2.2, dump };
}

/** The options that a command starts Redis with. */
export async function startOptions(
  base: ConfigBase,
  [, ...words]: readonly string[],
): Promise<ReadonlyMap<string, string>> {
  const file = words[0]?.startsWith("-") === false ? words[0] : null;
  const written = file === null ? [] : await optionsOf(file, base);
  const said = words.join(" ").matchAll(/--([\w-]+) ([^-]\S*)/g);
  return new Map([...written, ...[...said].map(([, name = "", value = ""]) => [name, value] as const)]);
}

type Option = readonly [name: string, value: string];

/** What a configuration file says, and what those that it includes say, in the order in which Redis reads them. */
async function optionsOf(file: string, base: ConfigBase, includesMax = INCLUDES_MAX): Promise<Option[]> {
  const options: Option[] = [];
  for (const option of optionsIn(await (await base.locate(file, "include")).readText())) {
    const [name, value] = option;
    if (name !== "include") options.push(option);
    else if (includesMax > 0)
      for (const path of await filesLike(value, base.workDir))
        options.push(...(await optionsOf(path, base, includesMax - 1)));
  }
  return options;
}

export async function filesLike(pattern: string, workDir: string): Promise<readonly string[]> {
  const found: string[] = [];
  for await (const path of glob(pattern, { cwd: workDir })) found.push(path);
  return found.toSorted();
}

/** The options of a text, each without its quotes; the last one of a name counts. */
export function* optionsIn(text: string): Generator<Option> {
  for (const [, name = "", , value = ""] of text.matchAll(/^[ \t]*([\w-]+)[ \t]+(["']?)(.*?)\2[ \t\r]*$/gm))
    yield [name.toLowerCase(), value];
}
