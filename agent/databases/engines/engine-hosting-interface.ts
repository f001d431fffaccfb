import type { Locate } from "./untrusted-paths.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { EngineSetting, ReplicaCertificates } from "#agent/ports/database-engines.ts";
import type { ProcessWatcher, Supervisor } from "#agent/host/supervision/supervisor.ts";
import type { LeaseRecipient } from "#agent/databases/engines/watchdog/messages.ts";
import type { DataFiles } from "./data-files.ts";
import type { DesiredEngineState, Engine, Login } from "./engine-interface.ts";
import type { ShardingDriver } from "./sharding-interface.ts";
import type { ImportDriver, SqlDumpDriver } from "./import-interface.ts";
import type { EngineRelease } from "#shared/model/engine-status.ts";
import type { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { EngineInstallation } from "#shared/model/engine-installations.ts";
import type { SlowestQueries } from "#shared/model/slowest-queries.ts";
import type { ArchiveDriver } from "./archive-interface.ts";

export interface HostingDeps {
  readonly clock: Clock;
  readonly supervisor: Supervisor;
  /** Absent where no database uses the cluster's TLS. */
  readonly certificates?: ReplicaCertificates | undefined;
}

export interface HostingOptions {
  readonly uuid: string;
  /** The agent's state directory for this database. Already exists. */
  readonly directory: string;
  /** The directory of the lease watchdog that the host's databases share. By default, the database gets its own. */
  readonly watchdogDirectory?: string;
  readonly locate: Locate;
  readonly watcher: ProcessWatcher;
  /** Moves a directory with data that the engine has discarded to the database's retained copies. */
  readonly retain?: (directory: WorkloadPath, reason: string) => Promise<void>;
}

/** The process of one database and its driver. */
export interface HostedEngine {
  readonly engine: Engine;
  /** Starts and supervises the database process. Null for an unmanaged database. */
  readonly run: (() => void) | null;
  readonly data: () => Promise<DataFiles>;
  /** Makes a stopped database start without a replication source, until one is configured. */
  readonly clearUpstream: () => Promise<void>;
  /** Starts the lease watchdog, if the engine needs one while it accepts writes. */
  startWatchdog(): void;
  readonly leaseRecipient: LeaseRecipient;
  /** Does the slow part of a primary's demotion while it still accepts writes. Absent if there is none. */
  readonly prepareSwitchover?: () => Promise<void>;
  /** Logs in to this replica over the network as the application does, and reads from it. Rejects with the cause. */
  readonly queryAs: (login: Login, options: { readonly usesTls: boolean }) => Promise<void>;
  /** Absent if the engine has the trait `hasDumps`. */
  readonly archive?: ArchiveDriver;
  /** Null if the engine has no sharding. */
  readonly sharding: ShardingDriver | null;
  /** Upgrades stored data to the running version's format; primary only. Null if the engine needs no such step. */
  readonly completeUpgrade: ((upgrade: CompletedUpgrade) => Promise<void>) | null;
}

interface CompletedUpgrade {
  /** Whether the replicas were restarted only for a change of their options. */
  readonly isReconfiguration: boolean;
  readonly desired: () => DesiredEngineState | undefined;
  readonly appendLog: (line: string) => void;
}

/** The files of a full database dump, in a scratch directory. */
interface DumpedData {
  readonly directory: string;
  /** File paths relative to the dump's directory. */
  readonly files: readonly string[];
  /** Memory that an engine needs to load the dump. */
  readonly memoryBytes: number;
  /** The engine options of the database that the dump is from or for. */
  readonly cfg?: Readonly<Record<string, unknown>>;
  readonly signal: AbortSignal;
}

/** The operations that each kind of database engine must implement. */
export interface EngineDriver {
  /** Finds the installed program that a new database would run. `name` is one of the trait `programs`. */
  readonly findProgram: () => Promise<{ readonly name: string; readonly path: string } | null>;
  /** Parses the binary's version output into the form that databases report. Null if unparsable. */
  readonly parseRelease: (text: string) => Required<EngineRelease> | null;
  /** Present if the engine has the trait `hasStorageFields`, so that each database stays with its major version. */
  readonly installations?: {
    readonly describe: () => Promise<readonly EngineInstallation[]>;
    /** Returns the installed release of a major version, or null if there is none. */
    readonly versionOf: (major: number) => Promise<string | null>;
  };
  /** Picks the messages that explain an exit from a log that may quote data. Absent: all its errors may be logged. */
  readonly exitCausesIn?: (output: string) => readonly string[];
  /** Preloads slow modules, so that loading does not block the agent while other hosts wait for it. */
  readonly load: () => Promise<unknown>;
  /** Returns the database uuid recorded in a directory's data, or null if there is none. */
  readonly uuidOf: (workDir: string) => Promise<string | null>;
  /** Creates the driver and process controls for a database, without starting anything. */
  readonly host: (
    deps: HostingDeps,
    setting: EngineSetting,
    options: HostingOptions,
  ) => Promise<HostedEngine>;
  /** Loads a dump in a temporary engine, or only reads it if memory is short. Rejects if it is corrupt. */
  readonly verifyDump: (data: DumpedData, fitsInMemory: boolean) => Promise<void>;
  /** Rewrites a dump so that it belongs to another database and replica set. */
  readonly rewriteIdentity: (
    data: DumpedData,
    to: { readonly uuid: string; readonly replicaset: string },
  ) => Promise<void>;
  /** Null unless the engine has the trait `hasRdbFormat`. */
  readonly imports: ImportDriver | null;
  /** Null where `EngineLogic.sqlDumps` is. */
  readonly sqlDumps: SqlDumpDriver | null;
  /** Absent if the engine keeps no statistics of its queries. */
  readonly slowestQueries?: (clock: Clock, setting: EngineSetting) => Promise<SlowestQueries>;
}
