import { lstat, readdir } from "node:fs/promises";
import { join } from "node:path";

import { WorkloadPath } from "#agent/files/workload-path.ts";
import { isPlainUuid, plainUuid } from "#agent/instances/names.ts";
import { errorCode } from "#shared/lib/error-code.ts";
import type { DiskStore } from "./store.ts";

const MIB = 1024 * 1024;
/** The unit of the block count in stat(2). */
const BLOCK_BYTES = 512;
export const DISK = "disk-";

/** Stores disks as sparse raw files, which take up space as they are written. */
export const RAW_FILES: DiskStore = {
  pathOf: ({ folder }, disk) => rawFileOf(folder, disk),

  async list({ folder }) {
    const found = new Map<string, number>();
    for (const disk of await disksIn(folder, "")) {
      const file = await lstat(rawFileOf(folder, disk));
      found.set(disk, file.isFile() ? Math.floor(file.size / MIB) : 0);
    }
    return found;
  },

  async make({ folder }, { uuid, size }, { isNew }) {
    await using file = await WorkloadPath.entry(rawFileOf(folder, uuid)).open(isNew ? "upsert" : "update");
    if ((await file.stat()).size < size * MIB) await file.truncate(size * MIB);
  },

  remove: ({ folder }, disk) => WorkloadPath.entry(rawFileOf(folder, disk)).remove(),
  taken: ({ folder }, disk) => takenBy(rawFileOf(folder, disk)),
};

export function rawFileOf(folder: string, disk: string): string {
  return join(folder, `${DISK}${plainUuid(disk)}`);
}

/** Returns the UUIDs of the disks whose files have this extension. */
export async function disksIn(folder: string, ending: string): Promise<readonly string[]> {
  const names = await readdir(folder).catch((error: unknown) => {
    if (errorCode(error) === "ENOENT") return [];
    throw error;
  });
  return names
    .filter((name) => name.startsWith(DISK) && name.endsWith(ending))
    .map((name) => name.slice(DISK.length, name.length - ending.length))
    .filter(isPlainUuid);
}

/** Returns the space that a sparse file actually occupies. */
export function takenBy(path: string): Promise<number> {
  return lstat(path).then(
    ({ blocks }) => blocks * BLOCK_BYTES,
    () => 0,
  );
}
