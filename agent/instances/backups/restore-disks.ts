import { dirname, join } from "node:path";

import { Type } from "typebox";
import { Value } from "typebox/value";

import { copyImage } from "#agent/instances/drivers/qemu/copy-disk-image.ts";
import { parseOrBadRequest, PlainUuid, requireInstance } from "#agent/instances/path-component-validation.ts";
import { RAW_FILES, rawFileOf } from "#agent/instances/storage/disks/raw-files.ts";
import { ARRIVING_SUFFIX, type InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import { adoptDirectory } from "#agent/instances/storage/received-disks.ts";
import { applySavedSettings } from "#agent/instances/transfer/apply-saved-settings.ts";
import { fetchBackup, fetchManifest, type RequestedBackup } from "#agent/lib/backup-store/download.ts";
import { decrypt, readKeys } from "#agent/lib/backup-store/encryption.ts";
import type { BackupSource } from "#agent/lib/backup-store/store-interface.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { disksOfBackup, whyDisksDiffer } from "#shared/instances/saved-disks.ts";
import { SavedSettings } from "#shared/contract/saved-settings.ts";
import { InstanceBackup } from "#shared/model/instance-backups.ts";
import { ENCRYPTED_VERSION } from "#shared/model/stored-backups.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { Peer } from "#shared/registry/records/shared-field-schemas.ts";
import { diskFileOf, INSTANCE_BACKUPS, makeStaging, SETTINGS_FILE, whileSpaceLasts } from "./backup-files.ts";

const RestoreParams = Type.Object({
  uuid: PlainUuid,
  backup: InstanceBackup.properties.id,
  /** A host that can read the backup. */
  from: Peer,
  /** Whether the manifest must be authentic. */
  authenticated: Type.Optional(Type.Boolean()),
  /** Set if the VM was created for this backup. It then gets the backup's parameters and variables too. */
  isNew: Type.Optional(Type.Boolean()),
});

export interface RestoreDeps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly storage: Pick<InstanceStorage, "directoryOf" | "retire">;
  /** Keeps a VM stopped while its disks are replaced; see `holdToReplace`. */
  readonly hold: (uuid: string, signal: AbortSignal) => Promise<Disposable>;
}

interface Sources {
  readonly sourceAt: (peer: string) => BackupSource;
  readonly encryptionKeyFile: string | undefined;
}

/** Replaces a VM's disks with those of a backup. The VM runs until the backup is fetched and verified. */
export async function restoreDisks(deps: RestoreDeps, sources: Sources, task: HostTask): Promise<void> {
  const { registry, storage, hold } = deps;
  const {
    uuid,
    backup: id,
    from,
    authenticated,
    isNew = false,
  } = parseOrBadRequest(RestoreParams, task.params);
  const instance = requireInstance(registry, uuid);
  const directory = storage.directoryOf(instance);
  const arriving = `${directory}${ARRIVING_SUFFIX}`;
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(() => WorkloadPath.entry(arriving).remove());
  await WorkloadPath.entry(arriving).remove();
  await makeDirectory(arriving, 0o711);
  task.appendLog(`fetching backup ${id}`);
  const backup = { id, authenticated, source: sources.sourceAt(from), keyFile: sources.encryptionKeyFile };
  const saved = await whileSpaceLasts(dirname(directory), task.signal, (signal) =>
    unpack(backup, instance, arriving, signal),
  );
  using _held = await hold(uuid, task.signal);
  // The log index makes the name of the retired files unique.
  if (!isNew) await storage.retire({ ...instance, installed: registry.state.index });
  await adoptDirectory(arriving, directory, instance);
  if (isNew) await applySavedSettings(registry, uuid, saved, task);
}

/** Writes a backup's disks into a directory as raw files, and returns its settings. */
async function unpack(
  { source, ...requested }: RequestedBackup & { readonly source: BackupSource },
  instance: Instance,
  into: string,
  signal: AbortSignal,
): Promise<SavedSettings> {
  const { id, keyFile } = requested;
  const backup = await fetchManifest(INSTANCE_BACKUPS, source, requested, signal);
  const reason = whyDisksDiffer(disksOfBackup(backup), instance);
  if (reason !== null) throw new Error(reason);
  const keys = backup.version === ENCRYPTED_VERSION ? await readKeys(keyFile) : null;
  await using staging = await makeStaging(into, 0o700);
  await fetchBackup(source, backup, staging.path, signal);
  if (keys !== null) await decrypt(backup, { keys, directory: staging.path }, signal);
  for (const [index, disk] of instance.disks.entries()) {
    await RAW_FILES.ensure({ uuid: instance.uuid, directory: into }, disk, { isNew: true, isInUse: false });
    const image = { path: join(staging.path, diskFileOf(index)), source: `disk ${index} of backup ${id}` };
    await copyImage(image, { path: rawFileOf(into, disk.uuid), size: disk.size }, signal);
  }
  return Value.Parse(
    SavedSettings,
    JSON.parse(await new WorkloadPath(staging.path).below(SETTINGS_FILE).readText()),
  );
}
