import type { EngineReport, Position } from "#shared/model/engines.ts";
import type { WantedEngine } from "#shared/databases/wanted-engine.ts";

export type { EngineReport, Position, ReplicationLink } from "#shared/model/engines.ts";
export type { Login, Peer, WantedEngine } from "#shared/databases/wanted-engine.ts";

/** For how long a database may take writes. */
export interface Lease {
  /** That of its mastership: see Master in the registry. */
  readonly term: number;
  /** Milliseconds since the machine has started, as in /proc/uptime: the one clock that all its processes share. */
  readonly untilMs: number;
}

/** All data of a database as of one moment, in files that do not change until `releaseDump`. */
export interface EngineDump {
  /** As the database reports it, like `files`: see Locate. */
  readonly folder: string;
  /** Paths in it. */
  readonly files: readonly string[];
  /** How far the data in them goes. */
  readonly position: Position;
  /** Of the engine. */
  readonly version: string;
  /** How much memory the data takes where it is loaded, about. */
  readonly memoryBytes: number;
}

/**
 * One running database on this host. Each call has a deadline of its own and rejects with EngineUnreachable when the
 * database does not answer; calls on one driver are carried out one after another.
 */
export interface Engine extends AsyncDisposable {
  /** Whether a replica needs no `configure` to become the master. */
  readonly promotesAsItIs?: true;
  report(): Promise<EngineReport>;
  /**
   * Changes what differs from what is wanted, and answers with the names of what it has changed; nothing for a database that is as wanted.
   * Throws CfgRefused when the engine cannot take an option, and leaves everything as it was: an option that would end the process is
   * refused before it gets there. Never makes a database that replicates take writes; `promote` does,
   * also after each restart of the database.
   *
   * @param outdated given once it was meant for a former process: an engine that is started by its first options rejects with the reason then
   */
  configure(wanted: WantedEngine, outdated?: AbortSignal): Promise<readonly string[]>;
  /** Throws CfgRefused for options of the operator that it would not take, as far as it can tell without setting any. */
  judge(cfg: WantedEngine["cfg"]): Promise<void>;
  /**
   * Loads the data that it has, so that it can tell what that is. It makes none where there is none, joins nobody, and takes no writes.
   */
  load(wanted: WantedEngine): Promise<void>;
  /**
   * Takes no writes from now on, whoever asks, also after a restart of the agent. Resolves with how far its data goes then; null: it has
   * restarted since it took writes, and cannot tell any more.
   */
  seal(): Promise<Position | null>;
  /**
   * Takes writes once its data reaches that far (null: at once). Rejects with Behind, and stays sealed, when it does not in time. With a
   * lease it takes them until that ends: then it seals itself, whether or not the agent still lives.
   */
  promote(options: {
    readonly after: Position | null;
    readonly timeoutMs: number;
    readonly lease?: Lease;
  }): Promise<void>;
  /**
   * Takes writes until then, also when the lease before has run out. False, and nothing has changed, unless it was promoted with a lease of
   * this term and neither sealed nor restarted since.
   */
  prolong(lease: Lease): Promise<boolean>;
  /** Ends the connections of clients that wrote here before it was sealed, for another one takes the writes now. Without it, `configure` does. */
  dismissWriters?(): Promise<void>;
  /**
   * Writes everything that it has only in memory to its files, for its process is about to be ended. False: it is still at it, ask again. Sealed
   * before, it has nothing left to write afterwards. Rejects when its disk does not take it.
   */
  writeOut(): Promise<boolean>;
  /** Writes all its data to files. Null: it is still at it, ask again. Rejects when its disk does not take it. */
  dump(): Promise<EngineDump | null>;
  /** Nobody needs the files of the last dump any more. */
  releaseDump(): Promise<void>;
  /** Its data files go: whatever this driver has noted of them counts no more. The process has ended. */
  forget(): Promise<void>;
}

/** The database does not answer, or not in time; or one that it needs for this does not. */
export class EngineUnreachable extends Error {
  override readonly name = "EngineUnreachable";
  /** It stays so until somebody does what the message says. The database itself may be well. */
  readonly isLasting: boolean;

  constructor(message: string, { isLasting = false }: { readonly isLasting?: boolean } = {}) {
    super(message);
    this.isLasting = isLasting;
  }
}

/** For what may fail as long as the database answers. */
export function unlessUnreachable(error: unknown): void {
  if (error instanceof EngineUnreachable) throw error;
}

/** An option that the engine does not take. */
export class CfgRefused extends Error {
  override readonly name = "CfgRefused";
  readonly option: string;

  constructor(option: string, reason: string) {
    super(`${option}: ${reason}`);
    this.option = option;
  }
}

/**
 * Its data has writes that its master lacks, or may have. Nothing has changed: to follow that master, it has to give up its data for that
 * of the master.
 */
export class Diverged extends Error {
  override readonly name = "Diverged";
}

/** The data does not reach as far as it must. */
export class Behind extends Error {
  override readonly name = "Behind";
}
