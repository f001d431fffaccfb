import { randomUUID } from "node:crypto";
import { readdir } from "node:fs/promises";
import { join } from "node:path";

import { abortOnFailure } from "#agent/lib/abort-on-failure.ts";
import type { BackupKind } from "#agent/lib/backup-store/store-interface.ts";
import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { isLowOnSpace } from "#shared/instances/disk-space-reserve.ts";
import { InstanceBackup, type GuestState } from "#shared/model/instance-backups.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { SnapshotInterrupted } from "#agent/instances/drivers/snapshot-interrupted.ts";

// A backup has the instance's disks, and a file with the settings that may be secret. A VM's disks are compressed qcow2
// files, which any QEMU can boot. For other instances, see volume-archives.ts.

export const INSTANCE_BACKUPS: BackupKind<InstanceBackup> = {
  directory: "instances",
  manifest: InstanceBackup,
};

export const diskFileOf = (index: number): string => `disk${index}.qcow2`;

export const SETTINGS_FILE = "settings.json";

/** What is backed up: an instance's record, or for a final backup, the instance with the disks that it had before. */
export interface Subject {
  readonly instance: Instance;
  readonly record: Instance;
}

/** The files with an instance's disks, and its state when they were copied. */
export interface CapturedDisks {
  readonly files: readonly string[];
  readonly guest: GuestState;
}

const STAGING_PREFIX = "backup-staging-";
const SPACE_CHECK_MS = 200;

/** Creates a temporary directory beside an instance's disks. With mode 0o711, QEMU can open the files whose names it is given. */
export async function makeStaging(
  directory: string,
  mode: 0o700 | 0o711,
): Promise<AsyncDisposable & { readonly path: string }> {
  const staging = new WorkloadPath(directory).below(`${STAGING_PREFIX}${randomUUID()}`);
  await staging.makeDirectory(mode);
  return { path: staging.text, [Symbol.asyncDispose]: () => staging.remove() };
}

/** Deletes what an interrupted backup has left beside an instance's disks. */
export async function removeStaging(directory: string): Promise<void> {
  for (const name of await readdir(directory).catch(() => []))
    if (name.startsWith(STAGING_PREFIX)) await WorkloadPath.entry(join(directory, name)).remove();
}

/** Runs `work`, and aborts it before it takes the disk space that instances and the agent need. */
export async function whileSpaceLasts<T>(
  directory: string,
  signal: AbortSignal,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const check = async (): Promise<void> => {
    const space = await readDiskSpace(directory).catch(() => null);
    if (space !== null && isLowOnSpace(space))
      throw new Error(`${directory} lacks the free space for temporary copies of the disks`);
  };
  await check();
  using low = abortOnFailure(SPACE_CHECK_MS, check);
  const both = AbortSignal.any([signal, low.signal]);
  try {
    both.throwIfAborted();
    return await work(both);
  } catch (error) {
    throw both.aborted ? both.reason : error;
  }
}

/** Runs `work`, and aborts it if the instance's record changes, as it does before a start, a stop or a move. */
export async function unlessChanged<T>(
  registry: Pick<Registry, "state" | "watch">,
  instance: Instance,
  signal: AbortSignal,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const changed = new AbortController();
  const check = (): void => {
    if (registry.state.instances.get(instance.uuid) !== instance)
      changed.abort(new SnapshotInterrupted("the instance was started, stopped or changed"));
  };
  using _watching = registry.watch(["instances"], check);
  try {
    return await work(AbortSignal.any([signal, changed.signal]));
  } finally {
    check();
    changed.signal.throwIfAborted();
  }
}
