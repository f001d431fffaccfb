import { lstat, readdir } from "node:fs/promises";
import { join } from "node:path";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { isPlainUuid, requirePlainUuid } from "#agent/instances/path-component-validation.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import type { DiskStore } from "./disk-store-interface.ts";

const MIB = 1024 * 1024;
/** The unit of the block count in stat(2). */
const BLOCK_BYTES = 512;
export const DISK_FILE_PREFIX = "disk-";

/** Stores disks as sparse raw files, which take up space as they are written. */
export const RAW_FILES: DiskStore = {
  pathOf: ({ directory }, disk) => rawFileOf(directory, disk),

  async list({ directory }) {
    const found = new Map<string, number>();
    for (const disk of await listDiskFiles(directory, "")) {
      const file = await lstat(rawFileOf(directory, disk));
      found.set(disk, file.isFile() ? Math.floor(file.size / MIB) : 0);
    }
    return found;
  },

  async ensure({ directory }, { uuid, size }, { isNew }) {
    await using file = await WorkloadPath.entry(rawFileOf(directory, uuid)).open(isNew ? "upsert" : "update");
    if ((await file.stat()).size < size * MIB) await file.truncate(size * MIB);
  },

  remove: ({ directory }, disk) => WorkloadPath.entry(rawFileOf(directory, disk)).remove(),
  allocatedBytes: ({ directory }, disk) => allocatedBytesOf(rawFileOf(directory, disk)),
};

export function rawFileOf(directory: string, disk: string): string {
  return join(directory, `${DISK_FILE_PREFIX}${requirePlainUuid(disk)}`);
}

/** Returns the UUIDs of the disks whose files have this extension. */
export async function listDiskFiles(directory: string, extension: string): Promise<readonly string[]> {
  const names = await readdir(directory).catch((error: unknown) => {
    if (errorCode(error) === "ENOENT") return [];
    throw error;
  });
  return names
    .filter((name) => name.startsWith(DISK_FILE_PREFIX) && name.endsWith(extension))
    .map((name) => name.slice(DISK_FILE_PREFIX.length, name.length - extension.length))
    .filter(isPlainUuid);
}

export function allocatedBytesOf(path: string): Promise<number> {
  return lstat(path).then(
    ({ blocks }) => blocks * BLOCK_BYTES,
    () => 0,
  );
}
