import {
  isOverShare,
  reserveOf,
  roomOf,
  spareBytesOf,
  type DiskSpace,
} from "#shared/instances/disk-space-reserve.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";

// What a database may do on a disk that is low on space. It has the share of any workload: see `isOverShare`.

/**
 * `full`: the replica has taken its share, so as a primary it only deletes. `overrun`: it has grown much further anyway,
 * because it replicates from a primary with more space, or because clients have overridden the limit.
 */
export type DiskStage = "full" | "overrun";

/** How much a replica has grown, as a multiple of the room that it has left, when it enters a stage. */
const ENTERS: Readonly<Record<DiskStage, number>> = { full: 1, overrun: 3 };
/** A stage ends only at this fraction of its threshold, so that a database does not flap. */
const LEAVES = 0.8;
/** The time that a limit may take to apply on all replicas. */
const REACTION_MS = 2500;

export interface DiskUse extends DiskSpace {
  /** How much the replica has grown since its disk became low on space. */
  readonly grownBytes: number;
}

export function stageOf(use: DiskUse, before: DiskStage | null): DiskStage | null {
  const exceeds = (stage: DiskStage, isIn: boolean): boolean =>
    isOverShare(use, use.grownBytes / (ENTERS[stage] * (isIn ? LEAVES : 1)));
  // A disk that something else has filled does not make every database a runaway.
  if (exceeds("overrun", before === "overrun") && use.grownBytes > reserveOf(use) / 2) return "overrun";
  return exceeds("full", before !== null) ? "full" : null;
}

/** Whether a replica grows so fast that it would pass its share before a limit could apply. */
export function isSurging(use: DiskUse, bytesPerMs: number): boolean {
  const bytes = bytesPerMs * REACTION_MS;
  return bytes > 0 && use.grownBytes + bytes > roomOf(use) - bytes;
}

/** Whether a snapshot of the data would reach into the reserve. Writes go on while it is made, so it needs a margin. */
export function mustPauseCompaction(disk: DiskSpace, dataBytes: number, isPaused: boolean): boolean {
  return dataBytes * (isPaused ? 1.5 : 1.25) > spareBytesOf(disk);
}

/** Whether a stopped replica may start again. Its own stop frees temporary files, which it would only write again. */
export function hasRoomAgain(disk: DiskSpace, freeBytesAfterStop: number): boolean {
  return disk.freeBytes > freeBytesAfterStop + reserveOf(disk) / 2;
}

/** The reports of a set's other replicas, null for one that does not respond, and how many replicas must store a write. */
export interface Others {
  readonly reports: readonly (EngineReport | null)[];
  readonly quorum: number;
}

function countWithRoom({ reports }: Others): number {
  return reports.filter((one) => one !== null && one.isDiskFull !== true).length;
}

/** Whether a primary's writes would go to a replica that has no room for them, and that they cannot do without. */
export function needsFullReplica(others: Others): boolean {
  return others.reports.some((one) => one?.isDiskFull === true) && countWithRoom(others) + 1 < others.quorum;
}

/** Whether to stop a replica that has overrun its share. One that must confirm the primary's deletes runs to the last. */
export function mustStop(disk: DiskSpace, others: Others): boolean {
  return countWithRoom(others) >= others.quorum || roomOf(disk) === 0;
}

/** Whether another replica would last longer as the primary. Replicas on equal disks fill them together. */
export function mayGainRoom(own: EngineReport, others: Others["reports"]): boolean {
  const { lowDiskBytes, isDiskFull, onlyDeletes } = own;
  if (onlyDeletes === true && isDiskFull !== true) return false;
  return (
    lowDiskBytes === undefined ||
    others.some((one) => one !== null && (one.lowDiskBytes ?? Infinity) > 2 * lowDiskBytes)
  );
}
