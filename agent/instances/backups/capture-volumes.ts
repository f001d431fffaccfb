import { mkdir } from "node:fs/promises";
import { join } from "node:path";

import type { InstancePaths } from "#agent/instances/drivers/driver-interface.ts";
import type { SnapshotOptions } from "#agent/instances/drivers/qemu/disk-snapshots.ts";
import type { HostDrivers } from "#agent/instances/host-drivers.ts";
import { pack, packEntry, type ArchiveStream } from "#agent/instances/storage/archives/tar-writer.ts";
import { rawFileOf } from "#agent/instances/storage/disks/raw-files.ts";
import type { InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { GuestState } from "#shared/model/instance-backups.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { unlessChanged, type CapturedDisks, type Subject } from "./backup-files.ts";
import { DiskCopy } from "./disk-copy.ts";
import { compress, DISKS_ARCHIVE, HOME_ARCHIVE } from "./volume-archives.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { PauseTooLong } from "#agent/instances/drivers/write-pause.ts";
import { SnapshotInterrupted } from "#agent/instances/drivers/snapshot-interrupted.ts";
import { dropFreeBlocks } from "#agent/instances/drivers/container/ext4-disks.ts";

// Copies the disks of a program or container as they are at one instant. They are copied while it runs, and its writes
// pause only for one more pass that reads them and copies what has changed. With reflinks, they pause only for a clone.

export interface VolumeCaptureDeps {
  readonly registry: Pick<Registry, "state" | "watch">;
  readonly drivers: Pick<HostDrivers["drivers"], "container" | "process">;
  readonly storage: Pick<InstanceStorage, "pathsOf">;
  /** Runs `work` while the agent neither starts nor stops the instance, and its health checks do not count. */
  readonly whileUndisturbed: <T>(uuid: string, work: () => Promise<T>) => Promise<T>;
}

export interface CaptureOptions extends Pick<SnapshotOptions, "signal" | "appendLog" | "addNote"> {
  /** The longest that writes may pause. */
  readonly pauseS: number;
}

/** Writes an instance's disks and directory into a private directory, and returns the files. */
export async function captureVolumes(
  deps: VolumeCaptureDeps,
  { instance, record }: Subject,
  into: string,
  given: CaptureOptions,
): Promise<CapturedDisks> {
  const { signal } = given;
  const [paths, raw] = [deps.storage.pathsOf(instance), join(into, "raw")];
  await mkdir(raw);
  await using opened = new AsyncDisposableStack();
  const copies: DiskCopy[] = [];
  for (const [index, { path }] of paths.disks.entries())
    copies.push(opened.use(await DiskCopy.open(path, rawFileOf(raw, String(index)))));
  const home = new WorkloadPath(into).below("home.tar");
  const guest = await unlessChanged(deps.registry, record, signal, async (guarded) => {
    const options = { ...given, signal: guarded };
    const isRunning = (await deps.drivers.process.inspect(instance.uuid)).state === "up";
    const catchUp = await prepareCopies(copies, isRunning, options);
    await using file = await home.open("create");
    const instant = { paths, catchUp, write: (chunk: Buffer) => file.writeFile(chunk) };
    return await deps.whileUndisturbed(instance.uuid, async () => {
      for (const copy of copies)
        if (await copy.isReplaced()) throw new SnapshotInterrupted("a disk was replaced");
      return copyAtOneInstant(deps, instance, instant, options);
    });
  });
  await compress((await home.open()).createReadStream(), join(into, HOME_ARCHIVE), signal);
  await home.remove();
  const volumes = paths.disks.flatMap(({ mount }, index) => (mount === undefined ? [] : index));
  await archiveCopies(raw, volumes, join(into, DISKS_ARCHIVE), signal);
  return { files: [DISKS_ARCHIVE, HOME_ARCHIVE], guest };
}

/** Replaces the directory `raw` with an archive of the disks in it. `volumes` has the indexes of those that are volumes. */
export async function archiveCopies(
  raw: string,
  volumes: readonly number[],
  archive: string,
  signal: AbortSignal,
): Promise<void> {
  // A replicated volume cannot discard, so its file keeps the data of deleted files.
  for (const index of volumes) await dropFreeBlocks(rawFileOf(raw, String(index)), signal);
  await consume(pack(raw), (content) => compress(content, archive, signal));
  await WorkloadPath.entry(raw).remove();
}

/** Makes first copies of the disks, and returns the function that brings them up to date. */
export async function prepareCopies(
  copies: readonly DiskCopy[],
  isInUse: boolean,
  { signal, pauseS, appendLog }: CaptureOptions,
): Promise<() => Promise<void>> {
  const cloneAll = async (): Promise<boolean> => {
    for (const copy of copies) if (!(await copy.clone())) return false;
    return true;
  };
  if (await cloneAll())
    return async () => {
      if (!(await cloneAll())) throw new Error("a disk could not be cloned");
    };
  if (isInUse) await requireShortPause(copies, pauseS, signal);
  appendLog("copying the disks");
  // Writeback of the first copy would otherwise slow down the pass during the pause.
  for (const copy of copies) await copy.update(signal, { syncs: true });
  return async () => {
    for (const copy of copies) await copy.update(signal);
  };
}

/** Rejects before anything is paused if reading the disks takes too long. */
async function requireShortPause(copies: readonly DiskCopy[], pauseS: number, signal: AbortSignal) {
  const late = AbortSignal.timeout(pauseS * 1000);
  try {
    for (const copy of copies) await copy.measure(AbortSignal.any([signal, late]));
  } catch (error) {
    throw late.aborted ? new PauseTooLong(pauseS) : error;
  }
}

interface Instant {
  readonly paths: InstancePaths;
  readonly catchUp: () => Promise<void>;
  /** Takes the archive of the instance's directory. */
  readonly write: (chunk: Buffer) => Promise<void>;
}

async function copyAtOneInstant(
  { drivers }: VolumeCaptureDeps,
  { uuid, kind }: Instance,
  { paths: { home }, catchUp, write }: Instant,
  { signal, pauseS: seconds, addNote }: CaptureOptions,
): Promise<GuestState> {
  const isContainer = kind === "container";
  const packHome = () =>
    consume(packEntry(home), async (content) => {
      for await (const chunk of content) await write(chunk as Buffer);
    });
  const driver = isContainer ? drivers.container : drivers.process;
  if ((await driver.inspect(uuid)).state !== "up") {
    // A workload that has just exited may have left processes and unflushed writes.
    await driver.kill(uuid);
    await catchUp();
    await packHome();
    return "stopped";
  }
  // A container never sees its directory.
  if (isContainer) await packHome();
  using pause = isContainer
    ? await drivers.container.pauseWrites(uuid, { seconds, signal })
    : await drivers.process.pauseWrites(uuid, { seconds, signal, home });
  await catchUp();
  addNote(describePause(await pause.finish(write)));
  return isContainer ? "frozen" : "running";
}

export const describePause = (ms: number): string => `writes paused for ${(ms / 1000).toFixed(2)} s`;

async function consume(archive: ArchiveStream, read: (content: ArchiveStream["content"]) => Promise<void>) {
  using _stopped = { [Symbol.dispose]: archive.stop };
  await read(archive.content);
  if (!(await archive.isComplete)) throw new Error("the instance's files cannot be read");
}
