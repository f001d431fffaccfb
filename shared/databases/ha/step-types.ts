import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineReport, Generation, Position } from "#shared/model/engine-status.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Assignment, Held, PrimaryRole, SetTerm } from "./desired-replication-role.ts";
import type { DiskLimits, SyncPermission } from "#shared/databases/desired-state.ts";

export type Phase =
  | "unassigned"
  | "loading"
  | "replica"
  | "promoting"
  | "primary"
  | "demoting"
  | "reinitializing";

/** Everything that `step` knows about the world. Times are monotonic. */
export interface Observation {
  readonly nowMs: number;
  readonly engine: EngineKind;
  /** Whether the agent runs the process and may move its files. */
  readonly isManaged: boolean;
  readonly busyTimeoutMs: number;
  readonly promotesWithoutConfigure: boolean;
  readonly registry: Readonly<RegistryState>;
  readonly role: PrimaryRole;
  readonly assignment: Assignment | null;
  /** What the agent has stored about the database. See agent/databases/local-state.ts. */
  readonly local: {
    readonly uuid: string;
    readonly follows: { readonly replicaset: string; readonly master: string } | null;
    readonly applied: number | null;
    readonly promoted: SetTerm | null;
    readonly generation?: Generation;
    readonly stoppedConfirming?: SetTerm & { readonly incarnation: number };
  };
  /** Explains why the database belongs to another host; null if it belongs to this one. */
  readonly otherOwner: () => string | null;
  readonly hasGrantedFailsafeLease: boolean;
  /** The reason of an operator's pending request to resync. */
  readonly resyncRequest: string | null;
  /** What is damaged in the files of a database that keeps failing to start. */
  readonly startDamage: string | null;
  readonly diskLimits?: DiskLimits | undefined;
  /** What has happened since the last step. */
  readonly events: readonly Event[];
}

/** Each action's parameters and result. agent/databases/ha/actions.ts executes them. */
export interface Actions {
  probe(params: object): EngineReport;
  queryPeer(params: { node: string; own: EngineReport | null }): EngineReport | null;
  /** Returns the nodes whose ports each host can connect to. A host that does not respond reaches none. */
  probePorts(params: {
    replicaset: string;
    hosts: readonly MemberId[];
  }): readonly { readonly host: MemberId; readonly reached: readonly string[] }[];
  /** `expect`: the version that the record must still have. */
  submit(params: { command: Command; expect?: { topic: "masters"; id: string; version: number } }): void;
  /** `failsafe`: the replicas announced so far, if the primary may fall back on a failsafe lease. */
  acquireLease(params: { held: Held; leaseMs: number; failsafe: readonly string[] | null }): {
    untilMs: number;
    nextInMs: number;
  };
  /** Returns false unless the database was promoted in this term and has run ever since. */
  extendLease(params: { held: Held; untilMs: number }): boolean;
  promote(params: { held: Held; untilMs: number; after: Position | null }): void;
  /** Stops writes for certain, by force if the database is hung. Returns its final position, if known. */
  fence(params: { term: number; isHung: boolean; leaseEndsMs: number }): Position | null;
  handOver(params: { reason: string }): void;
  restart(params: { reason: string }): void;
  disconnectWriters(params: object): void;
  /** `fallback`: an accepted configuration version whose options are applied first. */
  configure(params: {
    assignment: Assignment;
    upstream: string;
    fallback: number | null;
    sync: SyncPermission;
  }): void;
  /** Loads the data for status reports. Returns a conflict that keeps a new replica set from starting. */
  load(params: { assignment: Assignment; status: string }): string | null;
  /** Stops confirming the writes of all primaries before the term, for good. See confirmations.ts. */
  stopConfirming(params: { assignment: Assignment; term: number }): void;
  /** Stops replicating data that a restore has replaced. Fails with `Diverged` once a resync is possible. */
  detach(params: { assignment: Assignment; generation: Generation; canResync: boolean }): void;
  restore(params: { job: number; generation: Generation }): void;
  /** Returns why the replica must keep its data for now, or null once it has restarted empty. */
  resync(params: {
    reason: string;
    primary: string | null;
    isRequested: boolean;
    isDamaged?: true;
  }): string | null;
}

export type Action = {
  [T in keyof Actions]: Readonly<{ type: T } & Parameters<Actions[T]>[0]>;
}[keyof Actions];

export interface Failure {
  /** The name of the error's class, such as `Diverged`. */
  readonly name: string;
  readonly message: string;
  /** The state of the process, if it did not respond. */
  readonly process?: {
    readonly hasExited: boolean;
    /** Whether it has used CPU since the last sample, or is waiting for a CPU or the disk. */
    readonly isActive: boolean;
    /** For how long it has waited for a CPU since the last sample. */
    readonly starvedMs: number;
    readonly sampledMs: number;
    readonly isRestartable: boolean;
  };
}

/** A finished action. */
export type Result = {
  [T in keyof Actions]: Extract<Action, { type: T }> & {
    readonly startedMs: number;
    /** Undefined after a failure. */
    readonly value?: ReturnType<Actions[T]>;
    readonly failure?: Failure;
  };
}[keyof Actions];

export type Event = Result | { readonly type: "started" } | { readonly type: "exited" };

/** What a primary's agent has found out since replication was interrupted. See step-data-path.ts. */
export interface DataPath {
  /** When the next probe is due, and when the last one that did not reach the primary ended. */
  readonly probeAtMs: number;
  readonly probedMs: number;
  /** Whether a failover may be about to follow. The replicas that were in sync remain its candidates meanwhile. */
  readonly isPending: boolean;
  /** The start of the first in a series of probes that did not reach the primary. */
  readonly blockedSinceMs: number | null;
  /** The nodes that too few hosts can connect to. Null unless the primary has been among them for a while. */
  readonly blockedPorts: readonly string[] | null;
}

/** One term in which the registry names this database as primary. */
export interface Tenure {
  readonly held: Held;
  readonly sinceMs: number;
  /** When the first lease arrived, from which on the promotion is timed. */
  leasedMs: number | null;
  renewAtMs: number;
  /** The newest lease from the cluster, and what the engine made of it. Null after a failure. */
  lease: {
    readonly untilMs: number;
    readonly engine: "unasked" | "silent" | "promoted" | "unpromoted";
  } | null;
  /** The latest expiry of any lease in this term. */
  untilMs: number;
  /** Moving average of the time that a lease takes to reach the engine, and when it was last too high. */
  delayMs: number;
  slowMs: number;
  /** Whether long leases may be taken, and when the last one may have been. */
  isLeaseLong: boolean;
  longLeaseMs: number;
  /** False while it is certain that the database has accepted no writes in this term. */
  mayHaveWritten: boolean;
  /** Why the primary does not accept writes. */
  error: string | null;
  refusesSinceMs: number | null;
  /** When each replica was last caught up. Null until the primary accepts writes. */
  caughtUpMs: Readonly<Record<string, number>> | null;
  /** The replicas in the last committed announcement and in any since, even if no entry shows those yet. */
  announced: readonly string[];
  /** A position that includes every write acknowledged before `quorum` was enforced. */
  raised: { readonly quorum: number; readonly position: Position } | null;
  /** Null while most replicas follow the primary. */
  dataPath: DataPath | null;
}

/** Progress in applying the configuration. */
export interface Configuration {
  /** The inputs of the last decision. A change makes the next one due. */
  inputs: string;
  dueMs: number;
  failures: number;
  /** How often the process has started since it was last configured. */
  starts: number;
  /** The version whose options the database rejects or crashes with. */
  rejected: { readonly version: number; readonly crashes: boolean } | null;
  /** The version that the database runs with. */
  applied: number | null;
  /** The recorded write quorum that the database runs with, and since when. */
  enforced: { readonly quorum: number | undefined; readonly sinceMs: number } | null;
  /** Why the newest version is not applied. */
  error: string | null;
  /** Why the database must resync, and whether that is yet to be tried. */
  divergence: { readonly reason: string; readonly isNew: boolean } | null;
  /** The last term for which clients were disconnected so that they move to the new primary. */
  disconnectedTerm: number | null;
  /** The latest term without a primary in which the replica had to stop confirming writes, and when it saw that. */
  vacancy: { readonly term: number; readonly sinceMs: number } | null;
  /** See `EngineReport.confirmsFrom`. */
  confirmsFrom: number;
}

export interface State {
  phase: Phase;
  /** The action that runs in each lane. */
  running: Readonly<Record<string, Action | undefined>>;
  /** When each type of action may start again after a failure. */
  retryAtMs: Readonly<Record<string, number>>;
  probeAtMs: number;
  /** The database's last report, and when it was requested. */
  report: EngineReport | null;
  reportMs: number;
  /**
   * Set while the database does not respond. `idleMs`: for how long it was seen without activity. `starvedMs` is the
   * total.
   */
  silence:
    | ({ readonly sinceMs: number; readonly activeMs: number; readonly idleMs: number } & NonNullable<
        Failure["process"]
      >)
    | null;
  peers: Readonly<
    Record<
      string,
      {
        readonly askedMs: number;
        readonly respondedMs: number;
        readonly report: EngineReport | null;
        /** This primary's report at the time of the query. */
        readonly own: EngineReport | null;
      }
    >
  >;
  tenure: Tenure | null;
  /** Set while the primary role is being given up. `position` is undefined until writes have stopped. */
  demotion: {
    readonly term: number;
    readonly reason: string;
    readonly isHung: boolean;
    readonly position?: Position | null;
  } | null;
  /** `DataPath.blockedPorts` of the current tenure, or of the last one until a successor is named. */
  blockedPorts: readonly string[] | null;
  /** When this database last gave up the primary role with a blocked port. */
  blockedReleaseMs: number;
  config: Configuration;
}

/** A step in progress. `state` is a private copy, which the decisions update. */
export interface Step extends Observation {
  readonly state: State;
  /** Starts the action unless its lane is occupied. Returns whether it did. */
  readonly start: (action: Action) => boolean;
  /** Returns whether the time has come. If not, the next step happens by then. */
  readonly isDue: (atMs: number) => boolean;
}
