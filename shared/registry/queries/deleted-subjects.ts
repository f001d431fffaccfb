import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { InstanceBackup } from "#shared/model/instance-backups.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isOwnBackup } from "./backup-ids.ts";
import { allDatabases } from "./databases.ts";

export type DataBackup = Omit<DatabaseBackup, "files"> | Omit<InstanceBackup, "files">;

/** Groups this cluster's backups of deleted databases, instances or volumes by the UUID of those. */
export function backupsOfDeleted<B extends DataBackup>(
  state: Readonly<RegistryState>,
  backups: readonly B[],
): ReadonlyMap<string, readonly B[]> {
  const databases = new Set(allDatabases(state).map(({ id }) => id));
  const subjectOf = (backup: DataBackup): string =>
    "replicaset" in backup ? backup.replicaset : backup.instance;
  const exists = (uuid: string): boolean =>
    state.instances.has(uuid) || state.volumes.has(uuid) || databases.has(uuid);
  return Map.groupBy(
    backups.filter((one) => !exists(subjectOf(one)) && isOwnBackup(state, one)),
    subjectOf,
  );
}
