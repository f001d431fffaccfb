import type { Locate } from "#agent/databases/engines/locate.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { EngineSetting } from "#agent/ports/engines.ts";
import type { ProcessWatcher, Supervisor } from "#agent/supervision/supervisor.ts";
import type { DataFiles } from "./data-files.ts";
import type { Engine } from "./engine.ts";

export interface HostingDeps {
  readonly clock: Clock;
  readonly supervisor: Supervisor;
}

export interface HostingOptions {
  readonly uuid: string;
  /** Where the agent keeps what belongs to this database; it is there. */
  readonly folder: string;
  readonly locate: Locate;
  readonly watcher: ProcessWatcher;
}

/** The process of one database and its driver. */
export interface HostedEngine {
  readonly engine: Engine;
  /** Starts the process, and keeps it running; null: somebody else does. */
  readonly run: (() => void) | null;
  readonly data: () => Promise<DataFiles>;
  /** Its process has ended: when it starts again, it follows nobody until it is told to. */
  readonly startAlone: () => Promise<void>;
  /** Starts what has to run beside it while it may take writes. */
  guard(): void;
  /** See TarantoolEngine; null: the engine knows no sharding. */
  readonly shard: ((sharding: object) => Promise<boolean>) | null;
  /** Makes of what an older program has left in its data what this one has there; null: there is no such thing. Only the one that takes writes can. */
  readonly completeUpgrade: (() => Promise<void>) | null;
}

/** Files with all data of a database, in a folder where nobody else needs them. */
interface DumpedData {
  readonly folder: string;
  /** Paths in it. */
  readonly files: readonly string[];
  /** What an engine needs to load them. Bytes. */
  readonly memoryBytes: number;
  readonly signal: AbortSignal;
}

/** What this agent does for databases of one kind of engine. */
export interface EngineDriver {
  /** The version in what its program prints when it is asked for that, as databases tell it; null: it cannot be read. */
  readonly versionIn: (text: string) => string | null;
  /** Loads what takes long, for others may wait for this host later. */
  readonly load: () => Promise<unknown>;
  /** The uuid that the data in a folder belongs to; null: it belongs to nobody in particular. */
  readonly uuidOf: (workDir: string) => Promise<string | null>;
  /** Nothing is started yet. */
  readonly host: (
    deps: HostingDeps,
    setting: EngineSetting,
    options: HostingOptions,
  ) => Promise<HostedEngine>;
  /** Has an engine of its own load the data, or where `fits` is false read all of it. Rejects when it is damaged. */
  readonly open: (data: DumpedData, fits: boolean) => Promise<void>;
  /** Makes the data that of another database and its set. */
  readonly rename: (
    data: DumpedData,
    to: { readonly uuid: string; readonly replicaset: string },
  ) => Promise<void>;
}
