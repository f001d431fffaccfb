import type { StoredIncarnationList } from "#shared/contract/backup-incarnations.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { S3Credentials } from "#shared/lib/s3-credentials.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import type { BackupStoreReport } from "#shared/model/backup-places.ts";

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
  /** Used instead of `keyFile` during a recovery, before the host has that file. */
  readonly credentials?: S3Credentials;
}

/** Where, and for how long, a host stores backups. */
export interface BackupStoreSetting {
  /** Backup directory, which may be a mount. */
  readonly place: string;
  /** If set, backups go to this bucket instead of the directory. */
  readonly bucket?: BucketSetting;
  /** File with the backup encryption keys. If absent, backups are not encrypted. */
  readonly encryptionKeyFile?: string;
  readonly keepMs: number;
  /** Why the host neither writes nor expires backups. The other fields then serve only to read existing ones. */
  readonly refusal?: string;
  /** Set while these settings may be outdated, and in a rehearsal. Scheduled backups and expiry wait meanwhile. */
  readonly isProvisional?: boolean;
}

/** A backup and a host that can reach it. */
export type Found<M extends StoredBackup> = Omit<M, "files"> & { readonly peer: MemberId };

/** Queries hosts for the backups that they can access. */
export interface BackupListing<M extends StoredBackup> {
  /** Lists the hosts' backups, deduplicated and newest first, and the hosts that timed out or cannot read their store. */
  survey(
    peers: readonly MemberId[],
  ): Promise<{ readonly backups: readonly Found<M>[]; readonly silent: readonly MemberId[] }>;
}

/** This host's backup store, as it is reported to other hosts. Null until it has been checked. */
export interface LocalBackupStore {
  readonly report: BackupStoreReport | null;
  onChange(listener: () => void): Disposable;
}

/** Lists what each incarnation of the cluster has in this host's backup store. */
export interface IncarnationListing {
  list(signal: AbortSignal): Promise<StoredIncarnationList>;
}
