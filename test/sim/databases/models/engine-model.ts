import type { Engine, Lease, Login } from "#agent/databases/engines/engine-interface.ts";
import type { HostedEngine } from "#agent/databases/engines/engine-hosting-interface.ts";
import type { ProcessLifetime } from "#test/sim/cluster/process-lifetime.ts";
import type { LogFile } from "./disk.ts";
import type { AgentProcess, Machine } from "./machine.ts";

/** A client's write. Replicas share the object, so its identity shows whether a database has the write. */
export interface Write {
  readonly key: string;
  readonly value: string;
  readonly bytes: number;
}

/** A running database process, as clients and the oracle see it. */
export interface EngineProcess {
  readonly life: ProcessLifetime;
  /** The process that guards the lease beside the watchdog, if the engine needs one. */
  readonly guard?: ProcessLifetime;
  /** Whether the lease has ended, but every process that would enforce that is stalled. */
  readonly hasOutlivedLease?: boolean;
  /** The writes in memory, oldest first. */
  readonly data: readonly Write[];
  /** Whether the process acts as a primary: it is neither a replica nor fenced. */
  readonly isWritable: boolean;
  /** Whether the process is loading its files or a full sync. `data` is what it will have afterwards. */
  readonly isLoading: boolean;
  /** Whether the process has discarded its data for a full sync that it could not read. */
  readonly isEmptied?: boolean;
  /** Whether a new database has joined its replica set and has the durability that the set asks for. */
  readonly isProvisioned: boolean;
  /** Returns false if the write is refused. `acknowledge` is called if and when the client learns of its success. */
  write(write: Write, acknowledge: () => void): boolean;
  /** Takes a failsafe lease from the watchdog. `isUnattended`: the agent has been silent for a whole lease. */
  extendLease(lease: Lease, isUnattended: boolean): void;
  killGuard?(): void;
  option(name: string): string;
  acceptsLogin(login: Login): boolean;
  /** Does the background work of one tick: replication, syncing and timeouts. */
  tick(): void;
  /** Replaces the log on disk with a snapshot. */
  compact(): void;
}

/** A model of a database engine, and the real driver connected to it. */
export interface EngineModel {
  readonly dataFiles: readonly string[];
  start(machine: Machine): EngineProcess;
  driver(agent: AgentProcess): Promise<{ readonly engine: Engine } & Pick<HostedEngine, "clearUpstream">>;
  /** Returns a backup of the machine's running database. */
  backUp(machine: Machine): { readonly name: string; readonly file: LogFile<{ readonly bytes: number }> };
}
