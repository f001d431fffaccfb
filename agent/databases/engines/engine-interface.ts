import type { EngineReport, Position } from "#shared/model/engine-status.ts";
import type { DesiredEngineState } from "#shared/databases/desired-state.ts";
import type { DiskControl } from "./disk-interface.ts";

export type { EngineReport, Position, ReplicationLink } from "#shared/model/engine-status.ts";
export type { Login, Peer, DesiredEngineState } from "#shared/databases/desired-state.ts";

/** A database's time-limited permission to accept writes. */
export interface Lease {
  /** The primary's term. See `Primary` in the registry. */
  readonly term: number;
  /** Lease expiry as time since boot (/proc/uptime), the one clock that all processes on a host share. */
  readonly untilMs: number;
}

/** A point-in-time snapshot of a database, in files that do not change until `releaseDump`. */
export interface EngineDump extends Pick<EngineReport, "product"> {
  /** The dump's directory. Reported by the database and therefore untrusted, like its files. See `Locate`. */
  readonly directory: string;
  /** File paths relative to the dump's directory. */
  readonly files: readonly string[];
  readonly position: Position;
  readonly version: string;
  /** Approximate memory use of the dump's data once a database has loaded it. */
  readonly memoryBytes: number;
}

/**
 * Driver for one running local database. Calls are serialized. Each has its own deadline and rejects with
 * `EngineUnreachable` if the database does not respond.
 */
export interface Engine extends AsyncDisposable {
  /** Whether a replica can be promoted without calling `configure` first. */
  readonly promotesWithoutConfigure: boolean;
  readonly disk?: DiskControl | undefined;
  report(): Promise<EngineReport>;
  /**
   * Applies the desired configuration and returns the names of the settings that changed.
   *
   * Throws `CfgRefused`, changing nothing, if an option is invalid; options that would crash the process are rejected
   * beforehand. Never makes a replicating database writable: that takes `promote`, also after each database restart.
   *
   * @param outdated Aborted if the call was meant for an earlier process. An engine that is started by its first
   *   options then rejects with the abort reason.
   */
  configure(desired: DesiredEngineState, outdated?: AbortSignal): Promise<readonly string[]>;
  /** Throws `CfgRefused` for invalid operator options, as far as detectable without applying them. */
  validateOptions(cfg: DesiredEngineState["cfg"]): Promise<void>;
  /** Loads a database's existing data for status reports. Creates none, joins no set and accepts no writes. */
  load(desired: DesiredEngineState): Promise<void>;
  /**
   * Makes the database read-only for all clients, even across agent restarts. Resolves with its final position, or null
   * if that is unknown because it has restarted since it accepted writes.
   */
  fenceWrites(): Promise<Position | null>;
  /**
   * Makes the database read-only, and ends its replication from any source. From then on it confirms no write, even
   * after a restart, until `configure` names a primary. Throws `StillLoading`.
   *
   * @param desired Names the database itself as primary.
   */
  stopConfirming(desired: DesiredEngineState): Promise<void>;
  /**
   * Makes the database writable once it reaches position `after` (null: immediately). On timeout, rejects with
   * `NotCaughtUp` and stays read-only. When a given lease expires, the database fences itself, even if the agent is
   * dead.
   */
  promote(options: {
    readonly after: Position | null;
    readonly timeoutMs: number;
    readonly lease?: Lease;
    /** See `Primary.timeline`. */
    readonly timeline?: number;
  }): Promise<void>;
  /**
   * Extends the write lease, even an expired one. Returns false and changes nothing unless the database was promoted
   * with a lease of this term and has not been fenced or restarted since.
   */
  renewLease(lease: Lease): Promise<boolean>;
  /** Disconnects a fenced former primary's clients once another node accepts writes, unless `configure` has done so. */
  disconnectWriters(): Promise<void>;
  /**
   * Flushes in-memory data before the process is stopped. Returns false while in progress; call again. A database
   * fenced beforehand has nothing left to write afterwards. Rejects on a disk error.
   */
  flush(): Promise<boolean>;
  /** Dumps all data to files. Returns null while in progress; call again. Rejects on a disk error. */
  dump(): Promise<EngineDump | null>;
  /** Releases the last dump, even an unfinished one, so that the next call of `dump` starts a new one. */
  releaseDump(): Promise<void>;
  /** Discards the driver's state about data files that are being removed. The process must be stopped. */
  resetDataState(): Promise<void>;
}

/** The database, or a peer that the operation needs, did not respond in time. */
export class EngineUnreachable extends Error {
  override readonly name = "EngineUnreachable";
  /** Whether the engine stays unreachable until an operator acts on the message. The database may be healthy. */
  readonly needsOperator: boolean;

  constructor(message: string, { needsOperator = false }: { readonly needsOperator?: boolean } = {}) {
    super(message);
    this.needsOperator = needsOperator;
  }
}

/** Error handler for best-effort calls: ignores everything except `EngineUnreachable`. */
export function rethrowIfUnreachable(error: unknown): void {
  if (error instanceof EngineUnreachable) throw error;
}

export class CfgRefused extends Error {
  override readonly name = "CfgRefused";
  readonly option: string;

  constructor(option: string, reason: string) {
    super(`${option}: ${reason}`);
    this.option = option;
  }
}

/**
 * The database has, or may have, writes that its primary lacks. Nothing was changed: to replicate from that primary, it
 * must discard its data and resync.
 */
export class Diverged extends Error {
  override readonly name = "Diverged";
}

/** The database cannot be changed until it has loaded its data. */
export class StillLoading extends Error {
  override readonly name = "StillLoading";
  override readonly message = "the replica is loading its data";
}

export class NotCaughtUp extends Error {
  override readonly name = "NotCaughtUp";
}

/** The database can be configured only after a restart, for which the driver has stored its options. */
export class RestartRequired extends Error {
  override readonly name = "RestartRequired";
}
