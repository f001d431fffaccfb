import { lstat, readdir } from "node:fs/promises";
import { join } from "node:path";

import { WorkloadPath } from "#agent/files/workload-path.ts";
import { isPlainUuid, plainUuid } from "#agent/instances/names.ts";
import { errorCode } from "#shared/lib/error-code.ts";
import type { DiskStore } from "./store.ts";

const MIB = 1024 * 1024;
/** Of a block, as files are measured. Bytes. */
const BLOCK_BYTES = 512;
/** With this begins the name of each file that is a disk. */
export const DISK = "disk-";

/** A disk is a file with its bytes, which takes room as it fills. */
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

/** Uuids of those whose files end so. */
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

/** What a file with holes in it takes. Bytes. */
export function takenBy(path: string): Promise<number> {
  return lstat(path).then(
    ({ blocks }) => blocks * BLOCK_BYTES,
    () => 0,
  );
}
