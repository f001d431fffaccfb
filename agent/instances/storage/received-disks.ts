import { lstat, rename } from "node:fs/promises";
import { dirname, join } from "node:path";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { syncDirectory } from "#agent/lib/files/atomic-write.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { rawFileOf } from "./disks/raw-files.ts";
import { INSTALL_MARKER, writeMarker } from "./install-marker.ts";

const MIB = 1024 * 1024;

/** Renames received disk files to the instance's disk UUIDs. `before` lists the original UUIDs in the same order. */
export async function renameDisks(
  directory: string,
  disks: Instance["disks"],
  before: readonly string[],
): Promise<void> {
  for (const [i, { uuid, size }] of disks.entries()) {
    const oldUuid = before[i];
    if (oldUuid === undefined) continue;
    const bytes = (await lstat(rawFileOf(directory, oldUuid))).size;
    if (bytes > size * MIB)
      throw new Error(
        `disk ${i} must be at least ${Math.ceil(bytes / MIB)} MiB to hold the received data; ${size} MiB was requested`,
      );
    await rename(rawFileOf(directory, oldUuid), rawFileOf(directory, uuid));
  }
}

/** Replaces an instance's directory with a received one. */
export async function adoptDirectory(
  arrived: string,
  directory: string,
  { disks, installed }: Pick<Instance, "disks" | "installed">,
): Promise<void> {
  await WorkloadPath.entry(join(arrived, INSTALL_MARKER)).remove();
  await writeMarker(arrived, { disks, installed }, null);
  await WorkloadPath.entry(directory).remove();
  await rename(arrived, directory);
  await syncDirectory(dirname(directory));
}
