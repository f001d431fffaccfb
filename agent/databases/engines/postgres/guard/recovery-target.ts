import { once } from "node:events";
import { mkdir, open, readdir, rm } from "node:fs/promises";
import { basename, join, resolve } from "node:path";
import { createInterface } from "node:readline";

import type { Settings } from "#shared/databases/engines/postgres/options.ts";
import {
  formatLsn,
  parseLsn,
  parseSegmentName,
  SEGMENT_BYTES,
  type History,
} from "#shared/databases/engines/postgres/timelines.ts";
import { segmentNameIn, segmentStartOf } from "#shared/databases/engines/postgres/wal-archive.ts";
import { readBackupInfo, runPgBackRest, type Repository } from "./archive-pgbackrest.ts";
import { startProgram } from "./programs.ts";

// `recovery_target_time` replays all WAL up to the first commit after that time. A `DROP DATABASE` has destroyed its database
// by then, because it does so before it commits. So the replay must stop right after the last transaction before the time.

/** `pg_waldump` reads the files of one timeline, so all get this one's names. */
const SCANNED: History = { timeline: 1, ancestors: [] };
/** Where a segment's header has the length of the record that it continues. */
const REMAINDER_OFFSET = 16;

/** What a segment says about a time. */
interface Scan {
  /** The last transaction that ends before any that is later than the time. */
  readonly lastLsn: number | null;
  readonly hasLater: boolean;
}

/** Returns the settings that make a recovery stop at a time. `scratch` holds two segments at most. */
export async function recoveryTargetAt(
  atMs: number,
  repository: Repository,
  { history, scratch }: { readonly history: History; readonly scratch: string },
): Promise<Settings> {
  const { endLsn: consistentLsn } = await readBackupInfo(repository);
  const endLsn = await endOfArchive(repository);
  const fileOf = (lsn: number): string => resolve(scratch, segmentNameIn(SCANNED, lsn));
  // Where the WAL cannot be read, PostgreSQL decides whether the time can be reached.
  const byTime = { recovery_target_time: new Date(atMs).toISOString().replace("Z", "+00") };
  let hasLater = false;
  await mkdir(scratch);
  try {
    // The archive was fetched only as far as the time needs, so the search begins at its end.
    for (let lsn = endLsn - SEGMENT_BYTES; lsn >= segmentStartOf(consistentLsn); lsn -= SEGMENT_BYTES) {
      await rm(fileOf(lsn + 2 * SEGMENT_BYTES), { force: true });
      await runPgBackRest(repository, "archive-get", segmentNameIn(history, lsn), fileOf(lsn));
      // A record may reach into the next segment, but one that reaches beyond it would be missed.
      const span = {
        fromLsn: Math.max(lsn, consistentLsn),
        toLsn: Math.min(endLsn, lsn + 2 * SEGMENT_BYTES),
      };
      const scan = await scanWal(repository, scratch, span, atMs);
      if (scan === null && hasLater) return byTime;
      hasLater ||= scan?.hasLater === true;
      if (scan !== null && scan.lastLsn !== null)
        return hasLater ? { recovery_target_lsn: formatLsn(scan.lastLsn) } : byTime;
      if ((await remainderIn(fileOf(lsn))) > SEGMENT_BYTES / 2) return byTime;
    }
    return hasLater ? { recovery_target: "immediate" } : byTime;
  } finally {
    await rm(scratch, { recursive: true, force: true });
  }
}

async function endOfArchive({ path }: Repository): Promise<number> {
  const files = await readdir(join(path, "archive"), { recursive: true });
  const starts = files.flatMap((file) => parseSegmentName(basename(file).slice(0, 24))?.lsn ?? []);
  return starts.reduce((a, b) => Math.max(a, b), 0) + SEGMENT_BYTES;
}

async function remainderIn(segment: string): Promise<number> {
  await using file = await open(segment);
  const { buffer } = await file.read(Buffer.alloc(4), 0, 4, REMAINDER_OFFSET);
  return buffer.readUInt32LE();
}

/** A WAL record that commits or aborts a transaction. */
interface TransactionEnd {
  readonly lsn: number;
  /** In epoch milliseconds, rounded up. */
  readonly atMs: number;
}

const RECORD =
  /^rmgr: Transaction .*?, lsn: ([\dA-F]+\/[\dA-F]+), prev \S+ desc: (?:COMMIT|ABORT)(?:_PREPARED \d+:)? (\S+) (\S+\.\d{3})(\d{3}) UTC\b/;

/** Parses a line of `pg_waldump` that runs in UTC. Returns null for any other record. */
function parseTransactionEnd(line: string): TransactionEnd | null {
  const [, lsn, date, time, microseconds] = RECORD.exec(line) ?? [];
  if (lsn === undefined) return null;
  return { lsn: parseLsn(lsn), atMs: Date.parse(`${date}T${time}Z`) + Math.sign(Number(microseconds)) };
}

/** Returns null if `pg_waldump` cannot read the span. */
async function scanWal(
  { installation, signal }: Repository,
  directory: string,
  { fromLsn, toLsn }: { readonly fromLsn: number; readonly toLsn: number },
  atMs: number,
): Promise<Scan | null> {
  const child = startProgram(
    { ...installation, directory: "/usr/bin" },
    [
      "env",
      "TZ=UTC",
      join(installation.directory, "pg_waldump"),
      "--rmgr=Transaction",
      `--path=${directory}`,
      `--timeline=${SCANNED.timeline}`,
      `--start=${formatLsn(fromLsn)}`,
      `--end=${formatLsn(toLsn)}`,
    ],
    { stdio: ["ignore", "pipe", "ignore"] },
  );
  let [lastLsn, hasLater] = [null as number | null, false];
  if (child.stdout !== null)
    createInterface(child.stdout).on("line", (line) => {
      const end = hasLater ? null : parseTransactionEnd(line);
      if (end === null) return;
      if (end.atMs > atMs) hasLater = true;
      else lastLsn = end.lsn;
    });
  const [code] = await once(child, "close");
  signal.throwIfAborted();
  return code === 0 || hasLater ? { lastLsn, hasLater } : null;
}
