import { dirname, join } from "node:path";

import { Type } from "typebox";
import { Value } from "typebox/value";

import { copyImage } from "#agent/instances/drivers/qemu/copy-disk-image.ts";
import { parseOrBadRequest, PlainUuid, requireInstance } from "#agent/instances/path-component-validation.ts";
import { RAW_FILES, rawFileOf } from "#agent/instances/storage/disks/raw-files.ts";
import {
  placeUnpacked,
  replaceDirectory,
  type ReplacementDeps,
} from "#agent/instances/storage/replace-directory.ts";
import { applySavedSettings } from "#agent/instances/transfer/apply-saved-settings.ts";
import { fetchBackup, fetchManifest, type RequestedBackup } from "#agent/lib/backup-store/download.ts";
import { decrypt, readKeys } from "#agent/lib/backup-store/encryption.ts";
import type { BackupSource } from "#agent/lib/backup-store/store-interface.ts";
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
import { unpackArchives } from "./volume-archives.ts";
import type { SystemUser } from "#agent/host/supervision/run-as-user.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import type { ValueCipher } from "#shared/model/workload-values.ts";

const RestoreParams = Type.Object({
  uuid: PlainUuid,
  backup: InstanceBackup.properties.id,
  /** A host that can read the backup. */
  from: Peer,
  /** Whether the manifest must be authentic. */
  authenticated: Type.Optional(Type.Boolean()),
  /** Set if the instance was created for this backup. It then gets the backup's parameters and variables too. */
  isNew: Type.Optional(Type.Boolean()),
});

export interface RestoreDeps extends ReplacementDeps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly cipher: ValueCipher;
  /** Returns the user that a program with this image runs as, if its host's settings name one. */
  readonly ownerOf: (image: string) => Promise<SystemUser | null>;
}

export interface Sources {
  readonly sourceAt: (peer: string) => BackupSource;
  readonly encryptionKeyFile: string | undefined;
}

/** Replaces an instance's disks with those of a backup. The instance runs until the backup is fetched and verified. */
export async function restoreDisks(deps: RestoreDeps, sources: Sources, task: HostTask): Promise<void> {
  const {
    uuid,
    backup: id,
    from,
    authenticated,
    isNew = false,
  } = parseOrBadRequest(RestoreParams, task.params);
  const instance = requireInstance(deps.registry, uuid);
  task.appendLog(`fetching backup ${id}`);
  const backup = { id, authenticated, source: sources.sourceAt(from), keyFile: sources.encryptionKeyFile };
  const target = { instance, owner: await deps.ownerOf(instance.system) };
  const saved = await replaceDirectory(deps, instance, { ...task, isNew }, (into) =>
    whileSpaceLasts(dirname(into), task.signal, (signal) =>
      unpack(backup, { ...target, into }, { ...task, signal }),
    ),
  );
  if (isNew) await applySavedSettings(deps, uuid, saved, task);
}

/** Writes a backup's files into a private directory, verified and decrypted. */
export async function fetchFiles(
  backup: InstanceBackup,
  { source, keyFile }: Pick<RequestedBackup, "keyFile"> & { readonly source: BackupSource },
  directory: string,
  signal: AbortSignal,
): Promise<void> {
  const keys = backup.version === ENCRYPTED_VERSION ? await readKeys(keyFile) : null;
  await fetchBackup(source, backup, directory, signal);
  if (keys !== null) await decrypt(backup, { keys, directory }, signal);
}

interface Target {
  readonly instance: Instance;
  readonly owner: SystemUser | null;
  readonly into: string;
}

/** Writes a backup's disks into a directory as raw files, and returns its settings. */
async function unpack(
  { source, ...requested }: RequestedBackup & { readonly source: BackupSource },
  { instance, owner, into }: Target,
  task: Pick<HostTask, "signal" | "appendLog">,
): Promise<SavedSettings> {
  const { signal } = task;
  const backup = await fetchManifest(INSTANCE_BACKUPS, source, requested, signal);
  const saved = disksOfBackup(backup);
  const reason = whyDisksDiffer(saved, instance);
  if (reason !== null) throw new Error(reason);
  await using staging = await makeStaging(into, 0o700);
  await fetchFiles(backup, { source, ...requested }, staging.path, signal);
  if (INSTANCE_KINDS[instance.kind].isVm)
    for (const [index, disk] of instance.disks.entries()) {
      await RAW_FILES.ensure({ uuid: instance.uuid, directory: into }, disk, { isNew: true, isInUse: false });
      const image = {
        path: join(staging.path, diskFileOf(index)),
        source: `disk ${index} of ${saved.source}`,
      };
      await copyImage(image, { path: rawFileOf(into, disk.uuid), size: disk.size }, signal);
    }
  else {
    const directory = await unpackArchives(staging.path, {
      diskMax: Math.max(...backup.disks),
      owner,
      signal,
    });
    const files = backup.disks.map((_, index) => String(index));
    await placeUnpacked({ ...saved, directory, files }, instance, into, task);
  }
  return Value.Parse(
    SavedSettings,
    JSON.parse(await new WorkloadPath(staging.path).below(SETTINGS_FILE).readText()),
  );
}
