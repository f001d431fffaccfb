import { chmod, mkdir, readdir, rm } from "node:fs/promises";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { ADMIN_USER } from "#shared/databases/engines/postgres/server-settings.ts";
import { parseSegmentName, SEGMENT_BYTES } from "#shared/databases/engines/postgres/timelines.ts";
import { segmentNameIn } from "#shared/databases/engines/postgres/wal-archive.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { ARCHIVE_DIRECTORIES, WAL_DISCARDED, type ArchiveWork } from "./archive-messages.ts";
import { readBackupInfo, runPgBackRest, type Repository } from "./archive-pgbackrest.ts";
import { recover } from "./archive-recovery.ts";
import { installationOfData, WAL_DIRECTORY } from "./data-directory.ts";
import { isInUse } from "./data-tasks.ts";
import { DATA_DIRECTORY } from "./messages.ts";

// pgBackRest works on repositories in the replica's directory, which the agent carries to and from the backup store.
// So no credential and no key enters the unit.

const COMPRESSION = ["--compress-type=zst", "--compress-level=1"];
const WAL_POLL_MS = 200;

type Work<Type> = Extract<ArchiveWork, { type: Type }>;

const running = new Map<string, { readonly stop: AbortController; readonly ended: Promise<unknown> }>();

/** Does the work in place of any earlier one of its kind, whose caller has given up. */
export function runArchiveWork(work: ArchiveWork): Promise<void> {
  const directory = ARCHIVE_DIRECTORIES[work.type === "discard" ? work.kind : work.type];
  const [before, stop] = [running.get(directory), new AbortController()];
  before?.stop.abort(new Error("the work was canceled"));
  const discard = (): Promise<void> => rm(directory, { recursive: true, force: true });
  const run = async (): Promise<void> => {
    await before?.ended;
    await discard();
    if (work.type === "discard") return;
    try {
      await mkdir(directory);
      if (work.type === "recover") await recover(work, directory, stop.signal);
      else if (work.type === "pack") await pack(work, await createRepository(directory, work, stop.signal));
      else await backUp(work, await createRepository(directory, work, stop.signal));
      await openUp(directory);
    } catch (error) {
      await discard();
      throw error;
    }
  };
  const result = run();
  running.set(directory, { stop, ended: result.catch(() => {}) });
  return result;
}

process.on("exit", () => {
  for (const { stop } of running.values()) stop.abort();
});

/** A socket's path is limited to 107 bytes, and pgBackRest wants an absolute one. */
function connectionOptions(port: number): string[] {
  return ["--pg1-socket-path=/proc/self/cwd", `--pg1-port=${port}`, `--pg1-user=${ADMIN_USER}`];
}

async function createRepository(
  path: string,
  { port }: { readonly port: number },
  signal: AbortSignal,
): Promise<Repository> {
  const installation = await installationOfData();
  const repository = {
    installation,
    path,
    dataDirectory: DATA_DIRECTORY,
    lockDirectory: join(path, "lock"),
    signal,
  };
  await runPgBackRest(repository, "stanza-create", ...connectionOptions(port));
  return repository;
}

async function pack({ names }: Work<"pack">, repository: Repository): Promise<void> {
  for (const name of names) await push(name, repository);
}

/** PostgreSQL renames a segment before it overwrites it, so one that still has its name was read intact. */
async function push(name: string, repository: Repository): Promise<void> {
  const pushing = runPgBackRest(repository, "archive-push", ...COMPRESSION, resolve(WAL_DIRECTORY, name));
  await pushing.catch(() => {});
  if (parseSegmentName(name) !== null && !(await hasSegment(name))) throw new Error(WAL_DISCARDED);
  await pushing;
}

function hasSegment(name: string): Promise<boolean> {
  return isInUse(name, parseSegmentName(name)?.lsn ?? 0).catch(() => false);
}

/** Packs the WAL while the files are copied, because the server may not keep it until the end. */
async function backUp({ port, history, fromLsn }: Work<"backUp">, repository: Repository): Promise<void> {
  const failed = new AbortController();
  let isCopying = true;
  const copying = runPgBackRest(
    { ...repository, signal: AbortSignal.any([repository.signal, failed.signal]) },
    "backup",
    ...connectionOptions(port),
    ...COMPRESSION,
    "--type=full",
    "--start-fast",
    "--repo1-bundle",
    "--no-archive-check",
    "--no-expire-auto",
  );
  const ended = copying.catch(() => {}).then(() => (isCopying = false));
  let lsn = fromLsn;
  try {
    // oxlint-disable-next-line no-unmodified-loop-condition -- the end of the copy changes it
    while (isCopying) {
      // A segment is complete once the server has begun the next.
      if (await hasSegment(segmentNameIn(history, lsn + SEGMENT_BYTES))) {
        await push(segmentNameIn(history, lsn), repository);
        lsn += SEGMENT_BYTES;
      } else await Promise.race([ended, sleep(WAL_POLL_MS)]);
    }
    await copying;
    const lastLsn = await lastSegmentOfBackup(repository);
    for (; lsn <= lastLsn; lsn += SEGMENT_BYTES) await push(segmentNameIn(history, lsn), repository);
  } finally {
    failed.abort();
    await ended;
  }
}

export class DataDamaged extends Error {}

/** Rejects if the backup has found invalid pages. */
async function lastSegmentOfBackup(repository: Repository): Promise<number> {
  const { lastSegment, damagedFiles } = await readBackupInfo(repository);
  if (damagedFiles.length > 0)
    throw new DataDamaged(
      `the primary's data is damaged: there are invalid pages in ${formatNameList(damagedFiles)}`,
    );
  const segment = parseSegmentName(lastSegment);
  if (segment === null) throw new Error("pgBackRest has not recorded the end of its backup");
  return segment.lsn;
}

/** Lets the agent link, move and delete the files. Only the agent and this user can enter the replica's directory. */
async function openUp(directory: string): Promise<void> {
  await chmod(directory, 0o777);
  for (const entry of await readdir(directory, { withFileTypes: true })) {
    const path = join(directory, entry.name);
    if (entry.isDirectory()) await openUp(path);
    else if (entry.isFile()) await chmod(path, 0o666);
  }
}
