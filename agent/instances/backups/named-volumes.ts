import { mkdir } from "node:fs/promises";
import { join } from "node:path";

import { Type } from "typebox";

import { formatVolume } from "#agent/instances/drivers/container/ext4-disks.ts";
import { SnapshotInterrupted } from "#agent/instances/drivers/snapshot-interrupted.ts";
import { parseOrBadRequest, PlainUuid } from "#agent/instances/path-component-validation.ts";
import { RAW_FILES, rawFileOf } from "#agent/instances/storage/disks/raw-files.ts";
import type { HostVolumes } from "#agent/instances/volumes/host-volumes.ts";
import { fetchManifest } from "#agent/lib/backup-store/download.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { VolumeSource } from "#shared/instances/volumes/backup-plans.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { GuestState } from "#shared/model/instance-backups.ts";
import type { NamedVolume } from "#shared/registry/queries/volumes.ts";
import { INSTANCE_BACKUPS, makeStaging, removeStaging, whileSpaceLasts } from "./backup-files.ts";
import { archiveCopies, describePause, prepareCopies, type CaptureOptions } from "./capture-volumes.ts";
import { DiskCopy } from "./disk-copy.ts";
import { fetchFiles, type Sources } from "./restore-disks.ts";
import { DISKS_ARCHIVE, unpackArchive } from "./volume-archives.ts";

// A named volume is backed up like an instance that has only that disk, and no directory.

const DISK = "0";
const QUORUM_TIMEOUT_MS = 5000;

const RestoreParams = Type.Object({ uuid: PlainUuid, backup: Type.Optional(VolumeSource) });

export interface NamedVolumeDeps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly transport: { readonly self: MemberId };
  readonly volumes: Pick<HostVolumes, "directoryOf" | "fileOf" | "isMounted" | "whileFrozen" | "replace">;
}

/** Returns the record of a named volume that this host owns. */
export function requireOwnedVolume({ registry, transport }: NamedVolumeDeps, id: string): NamedVolume {
  const volume = registry.state.volumes.get(id);
  if (volume?.name === undefined || volume.host !== transport.self)
    throw new SnapshotInterrupted("the volume was deleted, or has moved to another host");
  return volume as NamedVolume;
}

/**
 * Writes a volume as it is at one instant into a private directory. Returns the files, and their part of the manifest.
 *
 * @param whilePausing Runs the part during which its users' writes may pause.
 */
export async function captureNamedVolume(
  deps: NamedVolumeDeps,
  volume: NamedVolume,
  into: string,
  options: CaptureOptions & { readonly whilePausing: <T>(work: () => Promise<T>) => Promise<T> },
) {
  const [{ registry, volumes }, { signal, pauseS: seconds, addNote, whilePausing }] = [deps, options];
  const [path, raw] = [await volumes.fileOf(volume), join(into, "raw")];
  await mkdir(raw);
  await using copy = await DiskCopy.open(path, rawFileOf(raw, DISK));
  const catchUp = await prepareCopies([copy], volumes.isMounted(volume), options);
  const guest: GuestState = (await copyIfUnused(path, () => volumes.isMounted(volume), catchUp))
    ? "stopped"
    : "frozen";
  if (guest === "frozen")
    addNote(
      describePause(await whilePausing(() => volumes.whileFrozen(volume, { seconds, signal }, catchUp))),
    );
  // A former owner that is cut off has outdated files, which must not become the newest backup.
  await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
  const { term, size } = requireOwnedVolume(deps, volume.id);
  if (term !== volume.term || (await copy.isReplaced()))
    throw new SnapshotInterrupted("the volume was moved or restored");
  await archiveCopies(raw, [0], join(into, DISKS_ARCHIVE), signal);
  return {
    files: [DISKS_ARCHIVE],
    kind: "container",
    isVolume: true,
    guest,
    disks: [size] as number[],
    spec: {},
  } as const;
}

/** Copies a volume that nothing has mounted. Returns false if it was in use at any time, which makes the copy useless. */
async function copyIfUnused(
  path: string,
  isMounted: () => boolean,
  copy: () => Promise<void>,
): Promise<boolean> {
  const writtenMs = async () => (await WorkloadPath.entry(path).stat())?.mtimeMs;
  const before = await writtenMs();
  if (isMounted()) return false;
  await copy();
  return !isMounted() && (await writtenMs()) === before;
}

/** Replaces a volume's files with a backup's, or with none. Its users run until the backup is fetched and verified. */
export async function restoreNamedVolume(
  deps: NamedVolumeDeps,
  sources: Sources,
  task: HostTask,
): Promise<void> {
  const { uuid: id, backup } = parseOrBadRequest(RestoreParams, task.params);
  const { size } = requireOwnedVolume(deps, id);
  const home = deps.volumes.directoryOf(id);
  await makeDirectory(home, 0o700);
  await removeStaging(home);
  await using staging = await makeStaging(home, 0o700);
  let directory = staging.path;
  if (backup !== undefined) {
    task.appendLog(`fetching backup ${backup.id}`);
    directory = await whileSpaceLasts(home, task.signal, (signal) =>
      unpack(backup, sources, { into: staging.path, size }, signal),
    );
  }
  const [volume, file] = [requireOwnedVolume(deps, id), rawFileOf(directory, DISK)];
  await RAW_FILES.ensure(
    { uuid: id, directory },
    { uuid: DISK, size: volume.size },
    { isNew: backup === undefined, isInUse: false },
  );
  if (backup === undefined) await formatVolume(file);
  await deps.volumes.replace(volume, file, task.signal);
  task.appendLog("The files are replaced.");
}

/** Returns the directory with the backup's disk. Rejects if that is larger than `size` MiB. */
async function unpack(
  { id, from, authenticated }: VolumeSource,
  { sourceAt, encryptionKeyFile: keyFile }: Sources,
  { into, size }: { readonly into: string; readonly size: number },
  signal: AbortSignal,
): Promise<string> {
  const source = sourceAt(from);
  const backup = await fetchManifest(INSTANCE_BACKUPS, source, { id, authenticated, keyFile }, signal);
  if (!backup.isVolume) throw new Error(`backup ${id} is of an instance, not of a named volume`);
  await fetchFiles(backup, { source, keyFile }, into, signal);
  return unpackArchive(into, DISKS_ARCHIVE, { diskMax: size, owner: null, signal });
}
