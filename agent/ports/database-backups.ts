import type { MemberId } from "#shared/lib/ids.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";

/** A bucket in an S3-compatible store. */
export interface BucketSetting {
  readonly endpoint: URL;
  readonly region: string;
  readonly bucket: string;
  readonly prefix: string;
  /** Whether to use virtual-hosted-style instead of path-style S3 URLs. */
  readonly inHostName: boolean;
  /** File containing the S3 credentials as `ACCESS_KEY:SECRET_KEY`. */
  readonly keyFile: string;
}

export interface DatabaseBackupSetting {
  /** Backup directory, which may be a mount. */
  readonly place: string;
  /** If set, backups go to this bucket instead of the directory. */
  readonly bucket?: BucketSetting;
  /** File with the backup encryption keys. If absent, backups are not encrypted. */
  readonly encryptionKeyFile?: string;
  /** Interval between a replica set's backups. 0 means manual backups only. */
  readonly intervalMs: number;
  readonly keepMs: number;
}

/** A backup and a host that can reach it. */
export interface FoundBackup extends Omit<DatabaseBackup, "files"> {
  readonly peer: MemberId;
}

export type SetBackupStatus = NonNullable<EngineStatus["backup"]>;

/** Queries hosts for the database backups that they can access. */
export interface DatabaseBackups {
  /** Returns the hosts' backups, deduplicated and newest first. Skips hosts that time out. Never rejects. */
  of(peers: readonly MemberId[]): Promise<readonly FoundBackup[]>;
  /** Lists the hosts' database backups, plus the hosts that timed out or cannot read their backup location. */
  survey(
    peers: readonly MemberId[],
  ): Promise<{ readonly backups: readonly FoundBackup[]; readonly silent: readonly MemberId[] }>;
  /** Backup status of each replica set that this host is part of and backs up. */
  readonly statuses: ReadonlyMap<string, SetBackupStatus>;
}
