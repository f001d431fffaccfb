import { lstat, rename } from "node:fs/promises";
import { join } from "node:path";

import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  savedIndexesOf,
  unmatchedVolumeNotes,
  whyDisksDiffer,
  type SavedDisks,
} from "#shared/instances/saved-disks.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { RAW_FILES, rawFileOf } from "./disks/raw-files.ts";
import { ARRIVING_SUFFIX, type InstanceStorage } from "./instance-storage.ts";
import { adoptDirectory } from "./received-disks.ts";

const MIB = 1024 * 1024;

export interface ReplacementDeps {
  readonly registry: Pick<Registry, "state">;
  readonly storage: Pick<InstanceStorage, "directoryOf" | "retire">;
  /** Keeps an instance stopped while its disks are replaced; see `holdToReplace`. */
  readonly hold: (uuid: string, signal: AbortSignal) => Promise<Disposable>;
}

/**
 * Replaces an instance's directory with one that `fill` writes. The instance runs until that is complete, and its host
 * retains the former files, unless the instance is new.
 */
export async function replaceDirectory<T>(
  { registry, storage, hold }: ReplacementDeps,
  instance: Instance,
  { isNew, signal, appendLog }: Pick<HostTask, "signal" | "appendLog"> & { readonly isNew: boolean },
  fill: (arriving: string) => Promise<T>,
): Promise<T> {
  const directory = storage.directoryOf(instance);
  const arriving = `${directory}${ARRIVING_SUFFIX}`;
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(() => WorkloadPath.entry(arriving).remove());
  await WorkloadPath.entry(arriving).remove();
  await makeDirectory(arriving, 0o711);
  const result = await fill(arriving);
  using _held = await hold(instance.uuid, signal);
  // The log index makes the name of the retired files unique.
  if (!isNew) await storage.retire({ ...instance, installed: registry.state.index });
  await adoptDirectory(arriving, directory, instance);
  if (!isNew) appendLog("The disks are replaced.");
  return result;
}

export interface Unpacked extends SavedDisks {
  /** A private directory with `home` and the raw disks. */
  readonly directory: string;
  /** The name of each disk's file, without its prefix. */
  readonly files: readonly string[];
}

/** Moves an unpacked directory and disks to where an instance expects them. */
export async function placeUnpacked(
  unpacked: Unpacked,
  instance: Instance,
  into: string,
  { appendLog }: Pick<HostTask, "appendLog">,
): Promise<void> {
  const { directory, files, source } = unpacked;
  const reason = whyDisksDiffer(unpacked, instance);
  if (reason !== null) throw new Error(reason);
  const indexes = savedIndexesOf(unpacked, instance);
  for (const [at, disk] of instance.disks.entries()) {
    const [file, path] = [files[indexes[at] ?? -1], rawFileOf(into, disk.uuid)];
    if (file !== undefined) await rename(rawFileOf(directory, file), path);
    await RAW_FILES.ensure({ uuid: instance.uuid, directory: into }, disk, { isNew: true, isInUse: false });
    if ((await lstat(path)).size > disk.size * MIB)
      throw new Error(`a disk of ${source} is larger than it says`);
  }
  await rename(join(directory, "home"), join(into, "home"));
  await new WorkloadPath(into).syncDirectory();
  for (const note of unmatchedVolumeNotes(unpacked, instance)) appendLog(note);
}
