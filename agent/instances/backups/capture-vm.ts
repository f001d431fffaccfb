import { join } from "node:path";

import { qemuImg } from "#agent/instances/drivers/qemu/copy-disk-image.ts";
import type { SnapshotOptions } from "#agent/instances/drivers/qemu/disk-snapshots.ts";
import type { QemuDriver } from "#agent/instances/drivers/qemu/driver.ts";
import { RAW_FILES, rawFileOf } from "#agent/instances/storage/disks/raw-files.ts";
import type { InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { GuestState } from "#shared/model/instance-backups.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { diskFileOf, makeStaging, unlessChanged, type CapturedDisks, type Subject } from "./backup-files.ts";

const QUORUM_TIMEOUT_MS = 5000;

export interface CaptureDeps {
  readonly registry: Pick<Registry, "state" | "watch" | "readBarrier">;
  readonly driver: Pick<QemuDriver, "inspect" | "snapshots">;
  readonly storage: Pick<InstanceStorage, "directoryOf" | "linkRawDisks">;
}

/** Writes a VM's disks into a private directory. */
export async function captureVm(
  deps: CaptureDeps,
  subject: Subject,
  into: string,
  options: SnapshotOptions,
): Promise<CapturedDisks> {
  const guest = await captureDisks(deps, subject, into, options);
  return { files: subject.instance.disks.map((_, index) => diskFileOf(index)), guest };
}

async function captureDisks(
  deps: CaptureDeps,
  subject: Subject,
  into: string,
  options: SnapshotOptions,
): Promise<GuestState> {
  const { instance } = subject;
  const status = await deps.driver.inspect(instance.uuid);
  if (status.state === "up") return captureRunning(deps, instance, into, options);
  if (instance.wanted === "up" && !(status.state === "ended" && status.well))
    throw new Error("the VM is neither running nor stopped; stop it, or wait until it runs");
  await captureStopped(deps, subject, into, options.signal);
  return "stopped";
}

async function captureRunning(
  { driver, storage }: CaptureDeps,
  instance: Instance,
  into: string,
  options: SnapshotOptions,
): Promise<GuestState> {
  const { uuid, disks } = instance;
  await using raw = await makeStaging(storage.directoryOf(instance), 0o711);
  const owner = { uuid, directory: raw.path };
  for (const disk of disks) await RAW_FILES.ensure(owner, disk, { isNew: true, isInUse: false });
  const targets = disks.map((disk) => ({ ...disk, path: rawFileOf(raw.path, disk.uuid) }));
  const state = await driver.snapshots.take(uuid, targets, options);
  await compress(instance, raw.path, into, options.signal);
  return state;
}

/** A stopped VM starts only after its record has changed, so an unchanged record proves that the copy is consistent. */
async function captureStopped(
  { registry, storage }: CaptureDeps,
  { instance, record }: Subject,
  into: string,
  stopped: AbortSignal,
): Promise<void> {
  await using raw = await makeStaging(storage.directoryOf(instance), 0o700);
  await unlessChanged(registry, record, stopped, async (signal) => {
    await storage.linkRawDisks(instance, raw.path, signal);
    await compress(instance, raw.path, into, signal);
    await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
  });
}

/** QEMU runs an untrusted guest, so it writes raw files only, and the agent makes the qcow2 files. */
async function compress({ disks }: Instance, from: string, into: string, signal: AbortSignal): Promise<void> {
  for (const [index, { uuid }] of disks.entries()) {
    const raw = rawFileOf(from, uuid);
    const format = ["-f", "raw", "-O", "qcow2", "-c", "-o", "compression_type=zstd"];
    await qemuImg(["convert", "--force-share", ...format, raw, join(into, diskFileOf(index))], signal);
    await WorkloadPath.entry(raw).remove();
  }
}
