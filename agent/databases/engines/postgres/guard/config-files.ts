import { chmod, mkdir, mkdtempDisposable, readdir, readFile, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { installationOf } from "#agent/databases/engines/postgres/installations.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { formatSettings, parseSettings, type Settings } from "#shared/databases/engines/postgres/options.ts";
import { majorOfData } from "./data-directory.ts";
import { CONFIG_DIRECTORY, SETTINGS_FILE, type GuardReply } from "./messages.ts";
import { errorIn, runProgram } from "./programs.ts";

/** PostgreSQL ignores passwords and keys that others can read, and the root helper opens up the files that it hands over. */
export async function protectConfigFiles(): Promise<void> {
  await mkdir(CONFIG_DIRECTORY, { recursive: true, mode: 0o700 });
  for (const name of await readdir(CONFIG_DIRECTORY)) await chmod(join(CONFIG_DIRECTORY, name), 0o600);
}

export async function readSettings(): Promise<Settings> {
  return parseSettings(await readConfigFile(SETTINGS_FILE));
}

/** Returns the names of the parameters and files that have changed. Writes nothing else, as the disk may be full. */
export async function writeConfigFiles(settings: Settings, files: Settings): Promise<readonly string[]> {
  const before = await readSettings();
  const changed = Object.keys({ ...before, ...settings }).filter((name) => before[name] !== settings[name]);
  const texts = { ...files, ...(changed.length > 0 && { [SETTINGS_FILE]: formatSettings(settings) }) };
  for (const [name, text] of Object.entries(texts)) {
    if (name !== SETTINGS_FILE && text === (await readConfigFile(name))) continue;
    await writeFileAtomic(join(CONFIG_DIRECTORY, name), text, 0o600);
    if (name !== SETTINGS_FILE) changed.push(name);
  }
  return changed;
}

/** Has PostgreSQL read the parameters. Returns the first that it refuses. */
export async function validateSettings(
  major: number | null,
  settings: Settings,
): Promise<GuardReply["refused"]> {
  const installation = await installationOf((await majorOfData()) ?? major);
  await using scratch = await mkdtempDisposable(join(tmpdir(), "muster-options-"));
  await writeFile(join(scratch.path, SETTINGS_FILE), formatSettings(settings));
  const { succeeded, output } = await runProgram(installation, [
    "postgres",
    "-C",
    "port",
    "-D",
    scratch.path,
  ]);
  if (succeeded) return undefined;
  const [, reason = errorIn(output), option = "options"] =
    /LOG: +(.*?parameter "([^"]+)".*?)(?: in file .*)?$/m.exec(output) ?? [];
  return { option: option.toLowerCase(), reason };
}

function readConfigFile(name: string): Promise<string> {
  return readFile(join(CONFIG_DIRECTORY, name), "utf8").catch(() => "");
}
