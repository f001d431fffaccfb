import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";

import {
  formatLsn,
  parseLsn,
  parseSegmentName,
  SEGMENT_BYTES,
} from "#shared/databases/engines/postgres/timelines.ts";
import { readSettings } from "./config-files.ts";
import { installationOfData, readControlFile, readTimelines, WAL_DIRECTORY } from "./data-directory.ts";
import { DATA_DIRECTORY, type ClosedStandby } from "./messages.ts";
import { runProgram } from "./programs.ts";
import { serverProcesses, stateOf } from "./server-processes.ts";

// A standby accepts sessions only once it knows which transactions are running. If one had over 64 subtransactions at
// the last checkpoint, only further WAL can show that. After a crash of the primary none follows, so the standby stays
// closed until it is promoted, and the election must learn its position from its files.

/** The postmaster keeps its state in the eighth line of its pid file. */
export async function acceptsSessions(): Promise<boolean> {
  const text = await readFile(join(DATA_DIRECTORY, "postmaster.pid"), "utf8").catch(() => "");
  return text.split("\n")[7]?.trim() === "ready";
}

/** How far the WAL has been read for a run of the server, because reading all of it may outlast a request. */
let known = { server: "", endLsn: 0 };

/** Returns null while the standby is still replaying, or if its data is not consistent yet. */
export async function inspectClosedStandby(server: string): Promise<ClosedStandby | null> {
  const isWaiting = serverProcesses().some(({ pid, kind }) => kind === "startup" && stateOf(pid) === "S");
  if (!isWaiting) return null;
  const control = await readControlFile();
  const lsnOf = (label: string): number => parseLsn(control.get(label) ?? "");
  const endLsn = await findEndOfWal(
    known.server === server ? known.endLsn : lsnOf("Latest checkpoint's REDO location"),
  );
  known = { server, endLsn };
  if (lsnOf("Backup start location") > 0 || endLsn < lsnOf("Minimum recovery ending location")) return null;
  return {
    systemId: control.get("Database system identifier") ?? "",
    endLsn,
    settings: await readSettings(),
  };
}

async function findEndOfWal(fromLsn: number): Promise<number> {
  const { timeline, ancestors } = (await readTimelines()).history;
  const startLsn = Math.max(fromLsn, ancestors.at(-1)?.endLsn ?? 0);
  const segments = (await readdir(WAL_DIRECTORY)).flatMap((name) => parseSegmentName(name) ?? []);
  const lastLsn = Math.max(...segments.filter((one) => one.timeline === timeline).map(({ lsn }) => lsn));
  // `pg_waldump` prints its statistics after an invalid record, but not after a missing file.
  const range = [`--start=${formatLsn(startLsn)}`, `--end=${formatLsn(lastLsn + SEGMENT_BYTES)}`];
  const command = [
    "pg_waldump",
    "--stats",
    `--path=${WAL_DIRECTORY}`,
    `--timeline=${timeline}`,
    ...range,
  ] as const;
  const { output } = await runProgram(await installationOfData(), command);
  const [, end] = /^WAL statistics between \S+ and (\S+):/m.exec(output) ?? [];
  if (end === undefined && !output.includes("could not find a valid record"))
    throw new Error("the WAL cannot be read");
  return end === undefined ? startLsn : parseLsn(end);
}
