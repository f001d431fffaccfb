/** A file system's size and free space, as `df` shows them. */
export interface DiskRoom {
  readonly totalBytes: number;
  readonly freeBytes: number;
}

/** A disk's free space and each instance's usage in bytes, by UUID, excluding its virtual disks. */
export interface Weighed extends DiskRoom {
  readonly taken: ReadonlyMap<string, number>;
}

/** Disk space that instances must leave for the agent and databases. Small disks reserve `RESERVE_FRACTION`. */
const RESERVE_BYTES_MAX = 2 * 1024 ** 3;
const RESERVE_PART = 0.1;
/** Per-instance usage is tracked once free space falls below this multiple of the reserve. */
const SHORT = 3;
/** Assumed upper bound on any disk's write rate. */
const FASTEST_BYTES = 2 * 1024 ** 3;
export const LOOK_MS_MIN = 100;
const LOOK_MS_MAX = 10_000;
/** An instance is blamed for filling the disk only if it accounts for at least this share of the growth. */
const PART_MIN = 0.25;

export function reserveOf({ totalBytes }: DiskRoom): number {
  return Math.min(RESERVE_BYTES_MAX, totalBytes * RESERVE_PART);
}

/** Returns whether free space is close enough to the reserve that per-instance usage must be tracked. */
export function isShort(disk: DiskRoom): boolean {
  return disk.freeBytes < SHORT * reserveOf(disk);
}

/** Returns the delay until the next check: the shortest time in which the disk could run low. */
export function nextLookMs(disk: DiskRoom): number {
  const ms = (1000 * (disk.freeBytes - SHORT * reserveOf(disk))) / FASTEST_BYTES;
  return Math.min(LOOK_MS_MAX, Math.max(LOOK_MS_MIN, ms));
}

/** Returns the instance to kill to protect the reserve. Null if there is enough space or no instance is to blame. */
export function fillerOf(before: Weighed, now: Weighed): string | null {
  const gone = before.freeBytes - now.freeBytes;
  if (now.freeBytes >= reserveOf(now) || gone <= 0) return null;
  // A newly started instance's existing files do not count as growth.
  const grown = [...now.taken].map(([uuid, bytes]) => ({
    uuid,
    bytes: bytes - (before.taken.get(uuid) ?? bytes),
  }));
  const [most] = grown.toSorted((a, b) => b.bytes - a.bytes);
  return most !== undefined && most.bytes >= gone * PART_MIN ? most.uuid : null;
}

/** How long the files of a reinstalled or replaced instance are kept. */
const RETIRED_MS_MAX = 24 * 3_600_000;

/** Whether retired files may stay. They never take the space of instances, nor the tenth of a disk that backups leave free. */
export function isRetiredKept(
  { totalBytes, freeBytes }: DiskRoom,
  { ageMs, neededBytes }: { readonly ageMs: number; readonly neededBytes: number },
): boolean {
  const left = { totalBytes, freeBytes: freeBytes - neededBytes };
  return ageMs < RETIRED_MS_MAX && !isShort(left) && left.freeBytes > totalBytes * RESERVE_PART;
}
