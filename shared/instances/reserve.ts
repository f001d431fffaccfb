/** A disk as `df` shows it. Bytes. */
export interface DiskRoom {
  readonly totalBytes: number;
  readonly freeBytes: number;
}

/** How full a disk was, and what each instance had on it beside its disks, by uuid. Bytes. */
export interface Weighed extends DiskRoom {
  readonly taken: ReadonlyMap<string, number>;
}

/** What instances leave to the agent and the databases of their host: of a small disk only that part. Bytes. */
const RESERVE_BYTES_MAX = 2 * 1024 ** 3;
const RESERVE_PART = 0.1;
/** So many times the reserve are left when it is time to know who takes the rest. */
const SHORT = 3;
/** No disk takes more in a second. Bytes. */
const FASTEST_BYTES = 2 * 1024 ** 3;
export const LOOK_MS_MIN = 100;
const LOOK_MS_MAX = 10_000;
/** Who has taken less of what is gone has not filled it. */
const PART_MIN = 0.25;

export function reserveOf({ totalBytes }: DiskRoom): number {
  return Math.min(RESERVE_BYTES_MAX, totalBytes * RESERVE_PART);
}

/** Whether the reserve may be touched soon, so that it is time to know what everybody has. */
export function isShort(disk: DiskRoom): boolean {
  return disk.freeBytes < SHORT * reserveOf(disk);
}

/** Until a disk that has room now could be short of it. */
export function nextLookMs(disk: DiskRoom): number {
  const ms = (1000 * (disk.freeBytes - SHORT * reserveOf(disk))) / FASTEST_BYTES;
  return Math.min(LOOK_MS_MAX, Math.max(LOOK_MS_MIN, ms));
}

/** The instance that has to end so that the reserve stays; null: nobody, as there is room, or others fill the disk. */
export function fillerOf(before: Weighed, now: Weighed): string | null {
  const gone = before.freeBytes - now.freeBytes;
  if (now.freeBytes >= reserveOf(now) || gone <= 0) return null;
  // What one had that has just begun is its own from before.
  const grown = [...now.taken].map(([uuid, bytes]) => ({
    uuid,
    bytes: bytes - (before.taken.get(uuid) ?? bytes),
  }));
  const [most] = grown.toSorted((a, b) => b.bytes - a.bytes);
  return most !== undefined && most.bytes >= gone * PART_MIN ? most.uuid : null;
}

/** How long the files of a reinstalled or replaced instance are kept. Milliseconds. */
const RETIRED_MS_MAX = 24 * 3_600_000;

/** Whether retired files may stay. They never take the space of instances, nor the tenth of a disk that backups leave free. */
export function isRetiredKept(
  { totalBytes, freeBytes }: DiskRoom,
  { ageMs, neededBytes }: { readonly ageMs: number; readonly neededBytes: number },
): boolean {
  const left = { totalBytes, freeBytes: freeBytes - neededBytes };
  return ageMs < RETIRED_MS_MAX && !isShort(left) && left.freeBytes > totalBytes * RESERVE_PART;
}
