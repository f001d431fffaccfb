import type { DiskControl } from "#agent/databases/engines/disk-interface.ts";
import type { DesiredEngineState, Lease } from "#agent/databases/engines/engine-interface.ts";
import type { WalExtent } from "#shared/databases/engines/postgres/rejoin.ts";
import type { GuardReply, GuardRequest, GuardState } from "./guard/messages.ts";
import type { DiskSpace } from "#agent/lib/files/disk-space.ts";

/** What a running server says about itself. */
export interface ServerStatus {
  readonly version: string;
  readonly systemId: string;
  readonly isInRecovery: boolean;
  /** The end of the WAL that is on disk. A standby that has just started knows only what it has replayed so far. */
  readonly endLsn: number;
  /** Whether a standby has replayed all the WAL that it has. */
  readonly isReplayed: boolean;
  /** Whether a standby has asked for more WAL since it started, and so has read all its own. */
  readonly hasRequestedWal: boolean;
  /** Whether a standby has stopped replaying, because its primary has higher `SHARED_LIMITS`. */
  readonly isPaused: boolean;
  /** The server that a standby is connected to. `address`: `HOST:PORT`. */
  readonly upstream: { readonly address: string; readonly timeline: number; readonly lagS: number } | null;
  /** The standbys that stream from this server. `confirms`: it counts toward the write quorum. */
  readonly standbys: readonly { readonly uuid: string; readonly lagS: number; readonly confirms: boolean }[];
  /** The running values of `SHARED_LIMITS` and `synchronous_standby_names`. */
  readonly settings: Readonly<Record<string, string>>;
  /** The parameters whose new values wait for a restart. */
  readonly pendingRestart: readonly string[];
  readonly connections: number;
  /** Whether the application's database no longer exists. */
  readonly isDropped?: boolean;
  /** How many transactions have ended, ever. */
  readonly transactions: number;
  readonly uptimeS: number;
  /** See `EngineReport.damage`. */
  readonly damage?: string;
  /** The host's present `EngineInstallation.collation`. */
  readonly collation?: string;
  /** Absent for a standby that accepts no sessions. See `storage` of `EngineReport`. */
  readonly storage?: DiskSpace & { readonly unreplayedBytes: number; readonly transactionIdAge: number };
}

/** What a replica can find out about another with the replication login. */
export type PeerStatus = { readonly major: number } & (
  | { readonly isInRecovery: true; readonly endLsn: number }
  | ({ readonly isInRecovery: false; readonly oldestLsn: number } & WalExtent)
);

/** Holds the WAL that others need, in the background. */
interface WalReconciler {
  readonly warning: string | null;
  observe(desired: DesiredEngineState | undefined, guard: GuardState, server: ServerStatus | null): void;
}

/** The driver's access to one replica. Every call has a deadline, and rejects with `EngineUnreachable` after it. */
export interface PostgresControl extends AsyncDisposable {
  /** Absent if the server keeps only a fixed amount of WAL. */
  readonly walRetention?: WalReconciler;
  readonly disk?: DiskControl;
  guard(request: GuardRequest, timeoutMs?: number): Promise<GuardReply>;
  /** Writes the lease file. See ../lease-file.ts. */
  storeLease(lease: Lease): Promise<void>;
  /** Returns null while the server starts or stops. */
  inspect(): Promise<ServerStatus | null>;
  /** Whether a standby has no WAL receiver, and will start none. Null if it accepts no sessions. */
  hasStoppedReceiving(): Promise<boolean | null>;
  inspectPeer(address: string, desired: DesiredEngineState): Promise<PeerStatus>;
  /** Waits for a checkpoint at another server. `pg_rewind` finds a primary's timeline only after its first. */
  checkpointPeer(address: string, desired: DesiredEngineState): Promise<void>;
  checkpoint(): Promise<void>;
  /** Whether the host has an extension for a major version. Absent: it has none. */
  hasExtension?(major: number | null, name: string): Promise<boolean>;
  /** Ends the sessions of all clients. */
  endSessions(): Promise<void>;
  /** Ends the sessions of removed logins, and those without TLS if it is required. */
  endForbiddenSessions(desired: DesiredEngineState): Promise<void>;
  /** Returns the files that the server needs for TLS by name, renewing its certificate if that is due. */
  tlsFiles(desired: DesiredEngineState): Promise<Readonly<Record<string, string>>>;
  /** Makes a primary's logins, database and extensions the desired ones. Returns what has changed. */
  applyCatalog(desired: DesiredEngineState): Promise<readonly string[]>;
  /** Call when the data is replaced. */
  forgetDamage(): Promise<void>;
  /** Moves the WAL that rewinds have removed to the replica's retained copies. */
  retainRewoundWal(): Promise<void>;
}
