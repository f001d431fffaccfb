/** A file system's size and free space, as `df` shows them. */
export interface DiskSpace {
  readonly totalBytes: number;
  readonly freeBytes: number;
}

/** A disk's free space and each instance's usage in bytes, by UUID. */
export interface DiskUsageSample extends DiskSpace {
  readonly usedByInstance: ReadonlyMap<string, number>;
}

/** Disk space that instances must leave for the agent and databases. Small disks reserve `RESERVE_FRACTION`. */
const RESERVE_BYTES_MAX = 2 * 1024 ** 3;
const RESERVE_FRACTION = 0.1;
/** The default of `disk.reserve_mb`, below which the registry refuses changes. */
const FLOOR = { bytes: 64 * 1024 ** 2, fraction: 0.05 };
/** Each workload's usage is tracked once free space falls below this multiple of the reserve. */
const LOW_SPACE_FACTOR = 3;
/** Assumed upper bound on any disk's write rate. */
const WRITE_BYTES_PER_S_MAX = 2 * 1024 ** 3;
export const CHECK_INTERVAL_MS_MIN = 100;
const CHECK_INTERVAL_MS_MAX = 10_000;
/** An instance is blamed for filling the disk only if it accounts for at least this share of the growth. */
const CULPRIT_SHARE_MIN = 0.25;

export function reserveOf({ totalBytes }: DiskSpace): number {
  return Math.min(RESERVE_BYTES_MAX, totalBytes * RESERVE_FRACTION);
}

/** Returns the free space that workloads can share. The rest is for the registry alone. */
export function roomOf({ totalBytes, freeBytes }: DiskSpace): number {
  return Math.max(0, freeBytes - Math.min(FLOOR.bytes, totalBytes * FLOOR.fraction));
}

/**
 * Whether a workload has grown by more, since its disk became low on space, than the room that it leaves. So each runaway
 * gets at most half of what is left, and one that grows slowly beside it is not blamed.
 */
export function isOverShare(disk: DiskSpace, grownBytes: number): boolean {
  return grownBytes > roomOf(disk);
}

/** Returns the space that backups and copies may take. Negative once the reserve is in use. */
export function spareBytesOf(disk: DiskSpace): number {
  return disk.freeBytes - reserveOf(disk);
}

export function isLowOnSpace(disk: DiskSpace): boolean {
  return disk.freeBytes < LOW_SPACE_FACTOR * reserveOf(disk);
}

/** Returns the delay until the next free space check: the shortest time in which the disk could run low. */
export function nextCheckDelayMs(disk: DiskSpace): number {
  const ms = (1000 * (disk.freeBytes - LOW_SPACE_FACTOR * reserveOf(disk))) / WRITE_BYTES_PER_S_MAX;
  return Math.min(CHECK_INTERVAL_MS_MAX, Math.max(CHECK_INTERVAL_MS_MIN, ms));
}

/**
 * Returns the instance to kill to protect the disk space reserve. Null if space suffices or none is to blame.
 *
 * @param base The least that each instance has used since the disk became low on space.
 */
export function instanceFillingDisk(
  base: DiskUsageSample["usedByInstance"],
  before: DiskUsageSample,
  now: DiskUsageSample,
): string | null {
  const consumed = before.freeBytes - now.freeBytes;
  if (now.freeBytes >= reserveOf(now) || consumed <= 0) return null;
  // A newly started instance's existing files do not count as growth in its disk usage.
  const grown = [...now.usedByInstance]
    .filter(([uuid, bytes]) => isOverShare(now, bytes - (base.get(uuid) ?? bytes)))
    .map(([uuid, bytes]) => ({ uuid, bytes: bytes - (before.usedByInstance.get(uuid) ?? bytes) }));
  const [largest] = grown.toSorted((a, b) => b.bytes - a.bytes);
  return largest !== undefined && largest.bytes >= consumed * CULPRIT_SHARE_MIN ? largest.uuid : null;
}

/** How long the files of a reinstalled, replaced or pruned instance are kept. */
const RETIRED_MS_MAX = 24 * 3_600_000;

/** Whether an instance's old files may stay. They must not use instances' space or the 10% backups leave free. */
export function isRetiredKept(
  { totalBytes, freeBytes }: DiskSpace,
  { ageMs, neededBytes }: { readonly ageMs: number; readonly neededBytes: number },
): boolean {
  const left = { totalBytes, freeBytes: freeBytes - neededBytes };
  return ageMs < RETIRED_MS_MAX && !isLowOnSpace(left) && left.freeBytes > totalBytes * RESERVE_FRACTION;
}
