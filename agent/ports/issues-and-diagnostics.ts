import type { Curves, GroupMetrics, HostChanges, RoundTrips, Sizes } from "#shared/contract/dashboard.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Finding, Issue } from "#shared/contract/issues-and-diagnostics.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import type { KeptOutput, KeptOutputQuery } from "#shared/model/kept-output.ts";
import type { OutdatedProcess } from "#shared/model/replaced-files.ts";

import type { LogRange, LogText } from "./log.ts";

/** The cluster's issues, as seen by this agent. */
export interface Issues {
  /** Computes the list of cluster issues on each call, from in-memory state. */
  list(): readonly Issue[];
}

/** Issues that this host has detected on itself. */
export interface LocalHostIssues {
  readonly current: readonly HostIssue[];
  onChange(listener: () => void): Disposable;
}

/** Asks any host which of its processes run replaced files. */
export interface OutdatedProcesses {
  /** Resolves with the reason if the host cannot be checked. Never rejects. */
  on(host: MemberId): Promise<readonly OutdatedProcess[] | { readonly why: string }>;
}

/** Selects a workload's output. `cursor` continues a previous response; if empty, selects the last `lines`. */
export type WorkloadLogQuery = {
  readonly kind: "database" | "instance";
  readonly uuid: string;
  readonly lines: number;
  readonly cursor: string;
  /** Without a cursor, selects all output instead of the last `lines`. */
  readonly fromStart?: true;
  /** Selects the copy that the host has kept of a running instance's output, if there is one. */
  readonly prefersKept?: true;
};

/** Reads any agent's recent log. Both methods reject with `AppError`. */
export interface AgentLogs {
  read(host: MemberId, range: LogRange): Promise<LogText>;
  /** Resolves when the host has logged past `cursor`, after some seconds, or on abort. */
  waitForMore(host: MemberId, cursor: string, signal: AbortSignal): Promise<void>;
}

/** The last 24 hours of measurements, which agents keep in memory. */
export interface RecentHistory {
  /** Fetches a host's resource usage time series. Rejects with `AppError`. */
  curves(host: MemberId): Promise<Curves>;
  changes(host: MemberId): HostChanges;
  /** Returns the size history of the scaling group with this id. */
  sizes(cluster: string): Sizes;
  /** Adds up what all hosts have recorded of a scaling group in the last hour. Never rejects. */
  groupMetrics(group: Pick<ScalingGroup, "id" | "initAt">): Promise<GroupMetrics>;
  /** Returns round-trip times between the host and a sample of others. Never rejects. */
  roundTrips(host: MemberId): Promise<RoundTrips>;
}

/** Diagnostics that require querying hosts directly. */
export interface Diagnostics {
  /** Returns how many log entries each of a sample of connected hosts is behind. Never rejects. */
  lags(): Promise<ReadonlyMap<MemberId, number>>;
  /** Lists what a host keeps of removed instances' output. Rejects with `AppError`. */
  keptOutputs(host: MemberId, query: KeptOutputQuery): Promise<readonly KeptOutput[]>;
  /** Reads a workload's output from its host, also if that is kept output. Rejects with `AppError`. */
  logs(host: MemberId, query: WorkloadLogQuery): Promise<LogText>;
  /** Checks this host and its connectivity with a sample of others. Never rejects. */
  examine(): Promise<readonly Finding[]>;
}
