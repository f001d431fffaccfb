import type { ClusterIdentity } from "./cluster-stores.ts";
import type { BackupHeader } from "#shared/contract/registry-backup-format.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import type { BackupGap, RecoveryStore } from "#shared/model/registry-backups.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export interface BackupFile {
  readonly path: string;
  readonly head: BackupHeader;
}

export interface BackupHealth {
  /** When a valid backup was last known to match this agent's state. Null if there is none. */
  readonly lastSuccessAt: EpochMs | null;
  /** Number of registry backups that could not be written since the agent started. */
  readonly failures: number;
  /** Cause and remedy of the last backup's failure, or null if it succeeded. */
  readonly failure: string | null;
}

/** The state of the copies in the backup store. Both fields are null unless this host is the leader. */
export interface StoreBackupHealth {
  readonly failure: string | null;
  /** Null while the cluster has no data. */
  readonly gap: BackupGap | null;
}

/** Reads and verifies a registry backup in a store, and changes nothing. Rejects with `config_error`. */
export type ReadStoredBackup = (
  store: RecoveryStore,
  clusterName: string | undefined,
  signal: AbortSignal,
) => Promise<{
  readonly head: BackupHeader;
  readonly path: string;
  readonly state: RegistryState;
  /** The cluster's latest incarnation in the store. */
  readonly lastIncarnation: number;
  /** Doubts about the chosen backup. */
  readonly warnings: readonly string[];
  /** Installs the backup's login keys on this host. Null if it has none. */
  readonly restoreLoginKeys: (() => Promise<void>) | null;
}>;

/** Registry backup files, for recovery after all stores are lost. */
export interface Backups {
  /**
   * Writes the state to a new file (mode 0600, synced) and verifies it by reading it back. Then prunes the
   * incarnation's oldest backups beyond `BACKUPS_RETAINED`. Rejects with `path_error`.
   */
  save(state: Readonly<RegistryState>, identity: ClusterIdentity): Promise<BackupFile>;
  /**
   * Reads a backup and verifies its checksum. A relative path is resolved against the persistent directory, its
   * `backups` subdirectory, then the ephemeral directory. Rejects with `path_error` if unreadable, or `config_error`
   * (`recovery_filename`) if the file is damaged or not a backup.
   */
  read(
    path: string,
  ): Promise<{ readonly head: BackupHeader; readonly path: string; readonly state: RegistryState }>;
}
