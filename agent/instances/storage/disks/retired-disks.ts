import { lstat, readdir, rename } from "node:fs/promises";
import { basename, join } from "node:path";

import { Value } from "typebox/value";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import { syncDirectory } from "#agent/lib/files/atomic-write.ts";
import { isRetiredKept } from "#shared/instances/disk-space-reserve.ts";
import { RetainedFiles, retainedEntryOf } from "#shared/model/retained-files.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

/** The directory, beside those of the instances, for the files that a host retains after removing or replacing them. */
export const RETIRED_DIRECTORY = "muster-retired";

/** Superseded instance files are kept under `UUID.INSTALLATION`. Entries with other names are never removed. */
const ENTRY = /^[\w-]+\.\d+$/;
/** An entry has one such file for each of its `RetainedFiles`. */
const DESCRIPTION = /^retained-.+\.json$/;

/** Moves the files of one installation aside. After a failed attempt the files of the first attempt stay, and the half-made ones are deleted. */
export async function retire(
  root: string,
  instance: Pick<Instance, "uuid" | "installed">,
  paths: readonly string[],
  descriptions: readonly RetainedFiles[],
): Promise<void> {
  const entry = join(root, RETIRED_DIRECTORY, retainedEntryOf(instance));
  await makeDirectory(entry, 0o700);
  const retired = await readdir(entry);
  for (const description of descriptions) {
    const name = `retained-${description.id}.json`;
    if (!retired.includes(name)) await new WorkloadPath(entry).below(name).write(JSON.stringify(description));
  }
  for (const path of paths) {
    const name = basename(path);
    if (retired.includes(name)) await WorkloadPath.entry(path).remove();
    else await rename(path, join(entry, name));
  }
  await syncDirectory(entry);
}

/**
 * Describes what is moved aside. A disk that the instance no longer lists is restored by itself.
 *
 * @param sizes The size in MiB of each disk that is moved, by UUID.
 */
export function describeRetired(
  instance: Pick<Instance, "uuid" | "installed" | "name" | "kind" | "disks">,
  sizes: ReadonlyMap<string, number>,
  hasHome: boolean,
): RetainedFiles[] {
  const entry = retainedEntryOf(instance);
  const origin = { entry, instance: instance.name, kind: instance.kind, at: Date.now() };
  const disks = instance.disks.flatMap(({ uuid, name, mount }, position) => {
    const size = sizes.get(uuid);
    return size === undefined
      ? []
      : { uuid, size, position, ...(name !== null && { name }), ...(mount && { mount }) };
  });
  const unlisted = [...sizes].filter(([uuid]) => !disks.some((disk) => disk.uuid === uuid));
  return [
    ...(hasHome || disks.length > 0 ? [{ ...origin, id: entry, disks, hasHome }] : []),
    ...unlisted.map(([uuid, size]) => ({ ...origin, id: uuid, disks: [{ uuid, size }], hasHome: false })),
  ];
}

/** Reads the descriptions of all retained files. Skips those that are damaged, or pruned meanwhile. */
export async function listRetired(root: string): Promise<RetainedFiles[]> {
  const found: RetainedFiles[] = [];
  for (const path of await retiredEntries(root))
    for (const name of await readdir(path).catch(() => [])) {
      if (!DESCRIPTION.test(name)) continue;
      const reading = new WorkloadPath(path).below(name).readText();
      const files = await reading.then((text): unknown => JSON.parse(text)).catch(() => null);
      if (Value.Check(RetainedFiles, files) && files.entry === basename(path)) found.push(files);
    }
  return found;
}

export async function retiredEntries(root: string): Promise<readonly string[]> {
  const names = await readdir(join(root, RETIRED_DIRECTORY)).catch(() => []);
  return names.filter((name) => ENTRY.test(name)).map((name) => join(root, RETIRED_DIRECTORY, name));
}

/** Deletes superseded instance files that have expired, and more, oldest first, while disk space is short. */
export async function pruneRetired(root: string, inUse: ReadonlySet<string>, neededBytes = 0): Promise<void> {
  const entries = [];
  for (const path of await retiredEntries(root)) {
    // Another host may prune a shared directory at the same time.
    const found = await lstat(path).catch(() => null);
    if (found !== null && !inUse.has(basename(path)))
      entries.push({ path, ageMs: Date.now() - found.mtimeMs });
  }
  for (const { path, ageMs } of entries.toSorted((a, b) => b.ageMs - a.ageMs)) {
    if (isRetiredKept(await readDiskSpace(root), { ageMs, neededBytes })) return;
    await WorkloadPath.entry(path).remove();
  }
}
