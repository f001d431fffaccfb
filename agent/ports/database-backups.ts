import type { MemberId } from "#shared/lib/ids.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { EngineStatus } from "#shared/model/engines.ts";

/** A bucket of a store that speaks the protocol of S3. */
export interface BucketSetting {
  readonly endpoint: URL;
  readonly region: string;
  readonly bucket: string;
  /** Of all names there. */
  readonly prefix: string;
  /** Whether the bucket stands in the host's name instead of the path. */
  readonly inHostName: boolean;
  /** Holds `ACCESS_KEY:SECRET_KEY`. */
  readonly keyFile: string;
}

/** Where backups of databases are kept, and how often they are made. */
export interface DatabaseBackupSetting {
  /** A folder, which may be a mounted one. */
  readonly place: string;
  /** In place of the folder; absent: none. */
  readonly bucket?: BucketSetting;
  /** Holds the keys that encrypt backups; absent: they are not encrypted. */
  readonly encryptionKeyFile?: string;
  /** Between two backups of a replica set; 0: none but those that are asked for. */
  readonly intervalMs: number;
  readonly keepMs: number;
}

/** A backup and a host that can reach it. */
export interface FoundBackup extends Omit<DatabaseBackup, "files"> {
  readonly peer: MemberId;
}

/** What a host says of the backups of a replica set. */
export type SetBackupTold = NonNullable<EngineStatus["backup"]>;

/** Asks hosts which backups of databases they can reach. */
export interface DatabaseBackups {
  /** Those of all these hosts, each once, the newest first. Hosts that do not answer in time are left out. Never rejects. */
  of(peers: readonly MemberId[]): Promise<readonly FoundBackup[]>;
  /** The same, and the hosts that are left out: also those that cannot read their place for backups. */
  survey(
    peers: readonly MemberId[],
  ): Promise<{ readonly backups: readonly FoundBackup[]; readonly silent: readonly MemberId[] }>;
  /** By replica set, of those that this host has a part of and backs up. */
  readonly told: ReadonlyMap<string, SetBackupTold>;
}
