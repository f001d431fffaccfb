import { MeshBackups, type BackupProvider } from "#agent/lib/backup-store/mesh-backups.ts";
import type { BackupKind } from "#agent/lib/backup-store/store-interface.ts";
import type { DatabaseBackups, FoundBackup, SetBackupStatus } from "#agent/ports/database-backups.ts";
import type { FileTransport } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { DatabaseBackup } from "#shared/model/database-backups.ts";

export const DATABASE_BACKUPS: BackupKind<DatabaseBackup> = {
  directory: "",
  manifest: DatabaseBackup,
};

interface Provider extends BackupProvider<DatabaseBackup> {
  /** Returns the backup status of each replica set with a node on this host. */
  readonly statuses: () => ReadonlyMap<string, SetBackupStatus>;
}

/** Lists and downloads database backups between hosts. */
export class MeshDatabaseBackups extends MeshBackups<DatabaseBackup, Provider> implements DatabaseBackups {
  constructor(deps: { readonly transport: FileTransport }) {
    super(DATABASE_BACKUPS, deps);
  }

  get statuses(): ReadonlyMap<string, SetBackupStatus> {
    return this.provider?.statuses() ?? new Map();
  }

  async of(peers: readonly MemberId[]): Promise<readonly FoundBackup[]> {
    return (await this.survey(peers)).backups;
  }
}
