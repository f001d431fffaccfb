import type { EngineRelease, EngineReport } from "#shared/model/engine-status.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";

type Options = Readonly<Record<string, unknown>>;

/** An option that an engine reads only at startup, and that a rolling restart applies. */
interface RestartOption {
  readonly name: string;
  /** Whether no replica may be left with the former value. */
  readonly needsAllReplicas: boolean;
}

export interface ReportedReplica<Report = EngineReport> {
  readonly node: string;
  readonly report: Report;
}

/** How far a replica's data reaches, in terms that are the same for all engines. See ha/data-position.ts. */
export interface DataPosition {
  /** The term of the last primary whose data the replica has. A lower bound unless `isTermExact`. */
  readonly term: number;
  readonly isTermExact: boolean;
  /** How far the data reaches in that term. A restarted engine may have more, unless `isExact`. */
  readonly offset: number;
  readonly isExact: boolean;
  /** The offset plus what a restarted engine found in its file beyond it. Ranks replicas, but proves nothing. */
  readonly end: number;
  /** Whether `end` is known. If not, the engine loaded another file than the one it was last seen writing. */
  readonly isBounded: boolean;
  /** Whether this is the last primary to acknowledge writes, and it had each on its disk first. */
  readonly isSource: boolean;
}

/** Recognizes what an engine can import as SQL. `head` is the beginning of a file. */
export interface SqlDumpLogic {
  readonly isOwnFile: (head: Uint8Array) => boolean;
  /** Returns why a file cannot be imported, as far as its beginning shows; otherwise null. */
  readonly whyUnusable: (head: Uint8Array) => string | null;
  readonly isOwnUrl: (text: string) => boolean;
  /** Throws `bad_request` for a URL that cannot be copied from. */
  readonly endpointOf: (url: string) => { readonly host: string; readonly port: number };
}

/** The pure decisions that differ between engines. Plain facts are traits: see shared/model/engine-kinds.ts. */
export interface EngineLogic {
  /** Gives the replicas of one set comparable positions, from the engine's own fields in their reports. */
  readonly withPositions: <R extends ReportedReplica>(
    replicas: readonly R[],
    primary: Primary,
  ) => (R & DataPosition)[];
  /** Whether the data ends at the reported position. */
  readonly isPositionExact: (report: EngineReport) => boolean;
  /** Whether following the primary would discard writes of the replica, without the driver throwing `Diverged`. */
  readonly hasDiverged: (replica: EngineReport, primary: EngineReport) => boolean;
  /** Whether the replica would certainly catch up without a copy of all data. Asked if `replicatesInOwnFormat`. */
  readonly canSyncPartially: (replica: EngineReport, primary: EngineReport) => boolean;
  /** Whether one release can load the data of another. An unknown version passes. */
  readonly canRead: (reader: EngineRelease, writer: EngineRelease) => boolean;
  /** Returns the memory outside a primary's limit that it may use for a replica that syncs or lags. */
  readonly replicaBufferBytes: (limitBytes: number) => number;
  /** Returns those of the operator's options that a change must apply with a rolling restart. */
  readonly restartOptionsIn: (options?: Options) => readonly RestartOption[];
  /** Null if the engine's data does not travel as SQL dumps. */
  readonly sqlDumps: SqlDumpLogic | null;
  /** The login of `muster databases psql`, and a database that always exists. Absent if that command does not apply. */
  readonly consoleLogin?: { readonly name: string; readonly fallbackDbname: string };
}
