import { lstat, readdir, rename } from "node:fs/promises";
import { basename, join } from "node:path";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import { syncDirectory } from "#agent/lib/files/atomic-write.ts";
import { isRetiredKept } from "#shared/instances/disk-space-reserve.ts";

/** The directory, beside those of the instances, for removed disks, and files that a reinstall or a replacement has superseded. */
export const RETIRED_DIRECTORY = "muster-retired";

/** Superseded instance files are kept under `UUID.INSTALLATION`. Entries with other names are never removed. */
const ENTRY = /^[\w-]+\.\d+$/;

/** Moves the files of one installation aside. After a failed attempt the files of the first attempt stay, and the half-made ones are deleted. */
export async function retire(
  root: string,
  { uuid, installed }: { readonly uuid: string; readonly installed: number },
  paths: readonly string[],
): Promise<void> {
  const entry = join(root, RETIRED_DIRECTORY, `${uuid}.${installed}`);
  await makeDirectory(entry, 0o700);
  const retired = await readdir(entry);
  for (const path of paths) {
    const name = basename(path);
    if (retired.includes(name)) await WorkloadPath.entry(path).remove();
    else await rename(path, join(entry, name));
  }
  await syncDirectory(entry);
}

export async function retiredEntries(root: string): Promise<readonly string[]> {
  const names = await readdir(join(root, RETIRED_DIRECTORY)).catch(() => []);
  return names.filter((name) => ENTRY.test(name)).map((name) => join(root, RETIRED_DIRECTORY, name));
}

/** Deletes superseded instance files that have expired, and more, oldest first, while disk space is short. */
export async function pruneRetired(root: string, neededBytes = 0): Promise<void> {
  const entries = [];
  for (const path of await retiredEntries(root)) {
    // Another host may prune a shared directory at the same time.
    const found = await lstat(path).catch(() => null);
    if (found !== null) entries.push({ path, ageMs: Date.now() - found.mtimeMs });
  }
  for (const { path, ageMs } of entries.toSorted((a, b) => b.ageMs - a.ageMs)) {
    if (isRetiredKept(await readDiskSpace(root), { ageMs, neededBytes })) return;
    await WorkloadPath.entry(path).remove();
  }
}
