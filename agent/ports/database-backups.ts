import type { MemberId } from "#shared/lib/ids.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import type { BackupListing, BackupStoreSetting, Found } from "./backup-store.ts";

export interface DatabaseBackupSetting extends BackupStoreSetting {
  /** Interval between a replica set's backups. 0 means manual backups only. */
  readonly intervalMs: number;
}

export type FoundBackup = Found<DatabaseBackup>;

export type SetBackupStatus = NonNullable<EngineStatus["backup"]>;

/** Queries hosts for the database backups that they can access. */
export interface DatabaseBackups extends BackupListing<DatabaseBackup> {
  /** Returns the hosts' backups, deduplicated and newest first. Skips hosts that time out. Never rejects. */
  of(peers: readonly MemberId[]): Promise<readonly FoundBackup[]>;
  /** Has a primary store its log up to now, for a continuous archive. Returns why it has not, or null. Never rejects. */
  flushLog(peer: MemberId, node: string): Promise<string | null>;
  /** Backup status of each replica set that this host is part of and backs up. */
  readonly statuses: ReadonlyMap<string, SetBackupStatus>;
}
