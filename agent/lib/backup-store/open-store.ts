import type { BackupStoreSetting } from "#agent/ports/backup-store.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import { authenticatingStore } from "./authenticating-store.ts";
import { DirectoryStore } from "./directory-store.ts";
import { readKeys } from "./encryption.ts";
import type { BackupKind, BackupStore } from "./store-interface.ts";
import { readOnlyStore } from "./read-only-store.ts";

type Setting = BackupStoreSetting & { readonly dataDir: string };

/** Opens the store that the settings select. With a `refusal`, as in a rehearsal, nothing can change it. */
export async function openStore<M extends StoredBackup>(
  deps: { readonly clock: Clock },
  setting: Setting,
  kind: BackupKind<M>,
): Promise<BackupStore<M>> {
  const store = await openWritable(deps, setting, kind);
  return setting.refusal === undefined ? store : readOnlyStore(store, setting.refusal);
}

/** The S3 client is imported lazily, so that only hosts with a bucket load it. */
async function openWritable<M extends StoredBackup>(
  deps: { readonly clock: Clock },
  { place: directory, bucket, dataDir, encryptionKeyFile }: Setting,
  kind: BackupKind<M>,
): Promise<BackupStore<M>> {
  const store =
    bucket === undefined
      ? new DirectoryStore(kind, { directory, dataDir })
      : new (await import("./s3-store.ts")).S3Store(kind, deps, bucket);
  if (encryptionKeyFile === undefined) return store;
  return authenticatingStore(deps, store, () => readKeys(encryptionKeyFile));
}
