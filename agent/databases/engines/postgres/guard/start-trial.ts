import { mkdir, mkdtempDisposable, readFile, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { installationOf, type Installation } from "#agent/databases/engines/postgres/installations.ts";
import { formatSettings, type Settings } from "#shared/databases/engines/postgres/options.ts";
import { majorOfData } from "./data-directory.ts";
import { DATA_DIRECTORY, SETTINGS_FILE, type GuardReply, type GuardRequest } from "./messages.ts";
import { errorIn, runProgram } from "./programs.ts";

const CONTROL_FILE = join("global", "pg_control");
const MIB = 2 ** 20;

/** The control files of empty databases, by the fingerprint of the installation that made them. */
const emptyControlFiles = new Map<string, Promise<Buffer>>();

/**
 * Returns why a server would not start with these settings. To compute the size of its shared memory, PostgreSQL
 * checks the parameters against each other and loads its libraries, but allocates nothing and reads only a control file.
 */
export async function tryStart({
  major,
  settings,
  memoryBytes,
}: Extract<GuardRequest, { type: "tryStart" }>): Promise<GuardReply["refused"]> {
  const own = await majorOfData();
  const installation = await installationOf(own ?? major);
  await using scratch = await mkdtempDisposable(join(tmpdir(), "muster-trial-"));
  await mkdir(join(scratch.path, "global"));
  const control =
    own === null ? emptyControlFile(installation) : readFile(join(DATA_DIRECTORY, CONTROL_FILE));
  await writeFile(join(scratch.path, CONTROL_FILE), await control);
  await writeFile(join(scratch.path, "PG_VERSION"), `${installation.major}\n`);
  await writeFile(join(scratch.path, SETTINGS_FILE), formatSettings(withAllLibraries(settings)));
  const { succeeded, output } = await runProgram(installation, [
    "postgres",
    "-C",
    "shared_memory_size",
    "-D",
    scratch.path,
  ]);
  if (!succeeded) {
    const [, library] = /could not access file "(.*)"/.exec(output) ?? [];
    const option = Object.keys(settings).find(
      (name) => library !== undefined && settings[name]?.includes(library),
    );
    if (option !== undefined) return { option, reason: `the library ${library} is not installed` };
    return {
      option: "options",
      reason: `PostgreSQL would not start: ${errorIn(output).replace(/^postgres: /, "")}`,
    };
  }
  const neededMib = Number(/^\d+$/m.exec(output)?.[0]);
  if (!(neededMib * MIB > memoryBytes)) return undefined;
  return {
    option: "memory",
    reason: `shared_buffers and the limits need ${neededMib} MiB of shared memory, but the database has ${Math.floor(memoryBytes / MIB)} MiB`,
  };
}

/** A session's library that is missing lets the server start, but fails every connection. */
function withAllLibraries(settings: Settings): Settings {
  const lists = [settings["shared_preload_libraries"], settings["session_preload_libraries"]];
  return { ...settings, shared_preload_libraries: lists.filter((list) => list?.trim()).join(",") };
}

function emptyControlFile(installation: Installation): Promise<Buffer> {
  const { fingerprint } = installation;
  const made = emptyControlFiles.get(fingerprint) ?? makeControlFile(installation);
  emptyControlFiles.set(fingerprint, made);
  made.catch(() => emptyControlFiles.delete(fingerprint));
  return made;
}

async function makeControlFile(installation: Installation): Promise<Buffer> {
  await using scratch = await mkdtempDisposable(join(tmpdir(), "muster-trial-"));
  const { succeeded, output } = await runProgram(installation, [
    "initdb",
    "--no-sync",
    "--no-locale",
    "--username=trial",
    `--pgdata=${scratch.path}`,
  ]);
  if (!succeeded) throw new Error(errorIn(output));
  return await readFile(join(scratch.path, CONTROL_FILE));
}
