import { mkdtemp } from "node:fs/promises";
import { join } from "node:path";

import { SCRATCH_PREFIX } from "#agent/instances/drivers/driver-interface.ts";
import type { DiskOwner, DiskStore } from "#agent/instances/storage/disks/disk-store-interface.ts";
import { RAW_FILES, rawFileOf } from "#agent/instances/storage/disks/raw-files.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { pack, type ArchiveStream } from "./tar-writer.ts";

// Archives hold only raw disks, so other disks are converted in a temporary directory first.

/** Streams a temporary directory in `parent`, after `fill` has written it, together with the paths in `more`. */
export async function packCopy(
  parent: string,
  more: readonly string[],
  signal: AbortSignal,
  fill: (copy: string) => Promise<void>,
): Promise<ArchiveStream> {
  const copy = await mkdtemp(join(parent, SCRATCH_PREFIX));
  const remove = (): Promise<void> =>
    WorkloadPath.entry(copy)
      .remove()
      .catch(() => undefined);
  try {
    await fill(copy);
    signal.throwIfAborted();
  } catch (error) {
    await remove();
    throw error;
  }
  const packing = pack(copy, more);
  return { ...packing, isComplete: packing.isComplete.then((isWhole) => remove().then(() => isWhole)) };
}

/** Puts disks into a private directory as raw files: a hard link if there is such a file, or else a copy from `store`. */
export async function linkAsRaw(
  store: DiskStore,
  owner: DiskOwner,
  disks: Iterable<string>,
  into: string,
  signal: AbortSignal,
): Promise<void> {
  const raw = await RAW_FILES.list(owner);
  for (const disk of disks)
    if (raw.has(disk))
      await WorkloadPath.entry(rawFileOf(owner.directory, disk)).linkTo(rawFileOf(into, disk));
    else await store.raw?.write(owner, disk, rawFileOf(into, disk), signal);
}
