import { chmod, copyFile, mkdir, open, readdir, rename, rm } from "node:fs/promises";
import { join } from "node:path";

import { installationOf } from "#agent/databases/engines/postgres/installations.ts";
import { syncDirectory } from "#agent/lib/files/atomic-write.ts";
import { ADMIN_USER } from "#shared/databases/engines/postgres/server-settings.ts";
import { parseSegmentName, SEGMENT_BYTES } from "#shared/databases/engines/postgres/timelines.ts";
import {
  adoptHistory,
  installationOfData,
  readControlFile,
  readTimelines,
  WAL_DIRECTORY,
} from "./data-directory.ts";
import { DATA_DIRECTORY, REWOUND_WAL_PREFIX, type DataTask } from "./messages.ts";
import { errorIn, runProgram, type Outcome } from "./programs.ts";

/** Data has its usual name only while it is complete and on disk. */
const UNFINISHED = "unfinished";
/** What `pg_rewind --progress` prints before it changes the first file. */
const BEFORE_CHANGES = "need to copy";

type Progress = (bytes: number, totalBytes: number) => void;

/** A failure that another attempt would repeat. */
export class FinalFailure extends Error {}

export async function runDataTask(task: DataTask, onProgress: Progress): Promise<void> {
  await rm(UNFINISHED, { recursive: true, force: true });
  const onOutput = (text: string): void => {
    const [, done, total] = [...text.matchAll(/(\d+)\/(\d+) kB/g)].at(-1) ?? [];
    if (done !== undefined) onProgress(Number(done) * 1024, Number(total) * 1024);
  };
  try {
    if (task.type === "rewind") await rewind(task, onOutput);
    else await create(task, onOutput);
  } finally {
    await rm(UNFINISHED, { recursive: true, force: true });
  }
}

async function create(task: Exclude<DataTask, { type: "rewind" }>, onOutput: (text: string) => void) {
  // C.UTF-8 sorts by code point, so its indexes stay valid when the C library is upgraded.
  const command: readonly [string, ...string[]] =
    task.type === "initialize"
      ? [
          "initdb",
          "--data-checksums",
          "--locale=C.UTF-8",
          "--encoding=UTF8",
          "--auth=reject",
          `--username=${ADMIN_USER}`,
        ]
      : [
          "pg_basebackup",
          "--checkpoint=fast",
          "--no-manifest",
          "--no-password",
          "--progress",
          `--dbname=${task.source}`,
        ];
  requireSuccess(
    await runProgram(await installationOf(task.major), [...command, `--pgdata=${UNFINISHED}`], onOutput),
  );
  await renameDurably(UNFINISHED, DATA_DIRECTORY);
}

/** The server must have shut down cleanly. A rewind that fails halfway leaves no data, so the replica is copied again. */
async function rewind(
  { source, history, forkLsn }: Extract<DataTask, { type: "rewind" }>,
  onOutput: (text: string) => void,
): Promise<void> {
  const installation = await installationOfData();
  await requireRewindable(installation.major);
  await copyWalFrom(forkLsn);
  const retained = `${REWOUND_WAL_PREFIX}${Date.now()}`;
  await renameDurably(UNFINISHED, retained);
  await renameDurably(DATA_DIRECTORY, UNFINISHED);
  let hasBegun = false;
  const { succeeded, output } = await runProgram(
    installation,
    [
      "pg_rewind",
      "--no-ensure-shutdown",
      "--progress",
      `--target-pgdata=${UNFINISHED}`,
      `--source-server=${source}`,
    ],
    (text) => {
      hasBegun ||= text.includes(BEFORE_CHANGES);
      onOutput(text);
    },
  );
  // Otherwise the WAL and its history files are the source's now.
  if (succeeded && output.includes("no rewind required"))
    await adoptHistory(history, { directory: UNFINISHED });
  const isUntouched = !succeeded && !hasBegun && !output.includes(BEFORE_CHANGES);
  if (succeeded || isUntouched) await renameDurably(UNFINISHED, DATA_DIRECTORY);
  if (isUntouched) await rm(retained, { recursive: true });
  if (succeeded) return;
  const message = `pg_rewind failed: ${errorIn(output)}`;
  const isFinal =
    isUntouched && /error|fatal/.test(output) && !/connection|server closed|shut down cleanly/.test(output);
  throw isFinal ? new FinalFailure(message) : new Error(message);
}

/** Before version 16, `pg_rewind` takes the timeline of the last checkpoint for the server's, and then misses its WAL. */
async function requireRewindable(major: number): Promise<void> {
  const [control, { history }] = await Promise.all([readControlFile(), readTimelines()]);
  if (major < 16 && Number(control.get("Latest checkpoint's TimeLineID")) !== history.timeline)
    throw new FinalFailure("the replica has WAL that the primary lacks, on a timeline without a checkpoint");
}

async function renameDurably(from: string, to: string): Promise<void> {
  await rename(from, to);
  await syncDirectory(".");
}

/** Copies the WAL segments with records from an LSN on. The agent may move and delete the copies. */
async function copyWalFrom(lsn: number): Promise<void> {
  await mkdir(UNFINISHED);
  await chmod(UNFINISHED, 0o777);
  for (const name of await readdir(WAL_DIRECTORY)) {
    const segment = parseSegmentName(name);
    if (segment === null || segment.lsn + SEGMENT_BYTES <= lsn || !(await isInUse(name, segment.lsn)))
      continue;
    const copy = join(UNFINISHED, name);
    await copyFile(join(WAL_DIRECTORY, name), copy);
    await using file = await open(copy);
    await file.chmod(0o644);
    await file.sync();
  }
  await syncDirectory(UNFINISHED);
}

/** PostgreSQL renames old segments for future use. The first page of each states the LSN that it was written for. */
export async function isInUse(name: string, lsn: number): Promise<boolean> {
  await using file = await open(join(WAL_DIRECTORY, name));
  const { buffer } = await file.read(Buffer.alloc(16), 0, 16, 0);
  return buffer.readBigUInt64LE(8) === BigInt(lsn);
}

function requireSuccess({ succeeded, output }: Outcome): void {
  if (!succeeded) throw new Error(errorIn(output));
}
