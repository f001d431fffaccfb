import type { BackupStoreSetting } from "#agent/ports/backup-store.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import { DirectoryStore } from "./directory-store.ts";
import type { BackupKind, BackupStore } from "./store-interface.ts";

/** Opens the store that the settings select. The S3 client is imported lazily, so that only hosts with a bucket load it. */
export async function openStore<M extends StoredBackup>(
  deps: { readonly clock: Clock },
  { place: directory, bucket, dataDir }: BackupStoreSetting & { readonly dataDir: string },
  kind: BackupKind<M>,
): Promise<BackupStore<M>> {
  if (bucket === undefined) return new DirectoryStore(kind, { directory, dataDir });
  const { S3Store } = await import("./s3-store.ts");
  return new S3Store(kind, deps, bucket);
}
