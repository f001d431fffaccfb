import type { LogPosition } from "#shared/model/log-archive.ts";
import { forkOf } from "./rejoin.ts";
import { historyFileName, SEGMENT_BYTES, type History } from "./timelines.ts";

export const segmentStartOf = (lsn: number): number => lsn - (lsn % SEGMENT_BYTES);

/** Returns the file with the complete segment that begins at an LSN. A new timeline copies the segment in which it begins. */
export function segmentNameIn({ timeline, ancestors }: History, lsn: number): string {
  const owner = ancestors.find(({ endLsn }) => endLsn >= lsn + SEGMENT_BYTES)?.timeline ?? timeline;
  return [owner, Math.floor(lsn / 2 ** 32), (lsn % 2 ** 32) / SEGMENT_BYTES]
    .map((part) => part.toString(16).toUpperCase().padStart(8, "0"))
    .join("");
}

/** Returns the names of the history files that describe a timeline and its ancestors, without the placeholders. */
export function realHistoryFilesOf({ timeline, ancestors }: History): string[] {
  return [...ancestors.map((one) => one.timeline), timeline].slice(1).map(historyFileName);
}

/**
 * Returns the LSN from which a primary continues an archive, or null if its data does not descend from the backup. A former
 * primary may have archived WAL that this one lacks, so the segments from the fork on are archived again.
 */
export function resumeLsnOf(backup: LogPosition, archived: LogPosition, primary: LogPosition): number | null {
  if (backup.systemId !== primary.systemId || forkOf(backup.history, primary.history) < backup.lsn)
    return null;
  return segmentStartOf(Math.min(archived.lsn, forkOf(archived.history, primary.history)));
}
