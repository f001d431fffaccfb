import { chmod, readdir, readFile, rm, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { installationOf, type Installation } from "#agent/databases/engines/postgres/installations.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { SHARED_LIMITS, type Settings } from "#shared/databases/engines/postgres/options.ts";
import {
  historyFileName,
  historyFilesOf,
  historyWithin,
  INITIAL_TIMELINE,
  isPlaceholder,
  parseHistory,
  parseHistoryFileName,
  parseSegmentName,
  type History,
} from "#shared/databases/engines/postgres/timelines.ts";
import { DATA_DIRECTORY, type GuardState } from "./messages.ts";
import { errorIn, runProgram } from "./programs.ts";

export const WAL_DIRECTORY = join(DATA_DIRECTORY, "pg_wal");

/** The names that `pg_controldata` has for `SHARED_LIMITS`. */
const CONTROL_NAMES: Readonly<Record<(typeof SHARED_LIMITS)[number], string>> = {
  max_connections: "max_connections",
  max_locks_per_transaction: "max_locks_per_xact",
  max_prepared_transactions: "max_prepared_xacts",
  max_wal_senders: "max_wal_senders",
  max_worker_processes: "max_worker_processes",
};

/** Returns the major version of the data, or null if there is none. */
export async function majorOfData(): Promise<number | null> {
  return Number(await readFile(join(DATA_DIRECTORY, "PG_VERSION"), "utf8").catch(() => "")) || null;
}

/** Returns the installation that can run the data. A newer major version never touches it. */
export async function installationOfData(): Promise<Installation> {
  return installationOf(await majorOfData());
}

/** Returns the fields of `pg_control` by their labels. */
export async function readControlFile(): Promise<ReadonlyMap<string, string>> {
  const { succeeded, output } = await runProgram(await installationOfData(), [
    "pg_controldata",
    DATA_DIRECTORY,
  ]);
  if (!succeeded) throw new Error(errorIn(output));
  return new Map(
    [...output.matchAll(/^(.+?): +(.*)$/gm)].map(([, label = "", value = ""]) => [label, value]),
  );
}

/** Returns the limits that a standby needs above its settings, to replay the WAL of the last primary. */
export async function limitsForStandby(settings: Settings): Promise<Settings> {
  const control = await readControlFile();
  const needed = SHARED_LIMITS.map(
    (name) => [name, control.get(`${CONTROL_NAMES[name]} setting`) ?? "0"] as const,
  );
  return Object.fromEntries(needed.filter(([name, value]) => Number(value) > Number(settings[name])));
}

export async function readTimelines(): Promise<NonNullable<GuardState["wal"]>> {
  const names = await readdir(WAL_DIRECTORY);
  const withWal = new Set(names.map((name) => parseSegmentName(name)?.timeline));
  const newestFirst = names.flatMap((name) => parseHistoryFileName(name) ?? []).toSorted((a, b) => b - a);
  let target: number | undefined;
  for (const timeline of newestFirst) {
    const history = parseHistory(
      timeline,
      await readFile(join(WAL_DIRECTORY, historyFileName(timeline)), "utf8"),
    );
    if (isPlaceholder(history)) continue;
    target ??= timeline;
    if (withWal.has(timeline)) return { history, target };
  }
  return { history: { timeline: INITIAL_TIMELINE, ancestors: [] }, target: target ?? INITIAL_TIMELINE };
}

/** Gives the server a history file for each timeline up to `last`, and removes all that is not part of that history. */
export async function adoptHistory(
  history: History,
  { last = history.timeline, directory = DATA_DIRECTORY } = {},
): Promise<void> {
  const wal = join(directory, "pg_wal");
  for (const name of await readdir(wal)) {
    const segment = parseSegmentName(name)?.timeline;
    const isForeign = segment !== undefined && historyWithin(history, segment) === null;
    if (isForeign || (parseHistoryFileName(name) ?? 0) > last) await rm(join(wal, name));
  }
  for (const [name, text] of Object.entries(historyFilesOf(history, last))) {
    const path = join(wal, name);
    const before = await readFile(path, "utf8").catch(() => null);
    const isSame =
      before !== null && JSON.stringify(parseHistory(0, before)) === JSON.stringify(parseHistory(0, text));
    if (!isSame) await writeFileAtomic(path, text, 0o600);
  }
}

/** Prepares the data for a start as a standby. Only a promotion makes a server writable, whatever it was before. */
export async function prepareStandby(): Promise<void> {
  // The root helper opens the directory up whenever it hands it over.
  await chmod(DATA_DIRECTORY, 0o700);
  await writeFile(join(DATA_DIRECTORY, "standby.signal"), "", { mode: 0o600 });
  await rm(join(DATA_DIRECTORY, "promote"), { force: true });
  // Recovery aims at the highest history file, and fails if that is a placeholder, or one that a diverged standby has
  // fetched. A standby fetches those that it needs again.
  const { timeline } = (await readTimelines()).history;
  for (const name of await readdir(WAL_DIRECTORY))
    if ((parseHistoryFileName(name) ?? 0) > timeline) await rm(join(WAL_DIRECTORY, name));
}

/** Returns the size of the files under a directory. They may vanish meanwhile. */
export async function bytesUnder(directory: string): Promise<number> {
  let bytes = 0;
  for (const entry of await readdir(directory, { withFileTypes: true }).catch(() => [])) {
    const path = join(directory, entry.name);
    bytes += entry.isDirectory() ? await bytesUnder(path) : ((await stat(path).catch(() => null))?.size ?? 0);
  }
  return bytes;
}
