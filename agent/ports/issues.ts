import type { Curves, HostChanges, RoundTrips, Sizes } from "#shared/contract/dashboard.ts";
import type { Finding, Issue } from "#shared/contract/issues.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Trouble } from "#shared/model/troubles.ts";

import type { LogPart, LogText } from "./log.ts";

/** What is wrong in the cluster, as far as this agent knows. */
export interface Issues {
  /** Made when it is asked for, of what is in memory. */
  list(): readonly Issue[];
}

/** What this host finds wrong with itself. */
export interface LocalTroubles {
  readonly current: readonly Trouble[];
  onChange(listener: () => void): Disposable;
}

/** Whose output is wanted. `cursor`: of the answer before; empty: the last `lines`. */
export type LogWish = {
  readonly kind: "database" | "instance";
  readonly uuid: string;
  readonly lines: number;
  readonly cursor: string;
};

/** What agents have logged last, through any of them. Both reject with an AppError. */
export interface AgentLogs {
  read(host: MemberId, part: LogPart): Promise<LogText>;
  /** Resolves once that host has logged more than that cursor's answer had; after some seconds, or at the signal, in any case. */
  beyond(host: MemberId, cursor: string, signal: AbortSignal): Promise<void>;
}

/** What agents have measured and keep in memory. */
export interface LastDay {
  /** Asks that host. Rejects with an AppError. */
  curves(host: MemberId): Promise<Curves>;
  changes(host: MemberId): HostChanges;
  /** Of the elastic cluster with this id. */
  sizes(cluster: string): Sizes;
  /** Between that host and some others. Never rejects. */
  roundTrips(host: MemberId): Promise<RoundTrips>;
}

/** What has to be asked of the hosts themselves. */
export interface Inquiries {
  /** How many entries of the log they lack, of some hosts to which there is a link. Never rejects. */
  lags(): Promise<ReadonlyMap<MemberId, number>>;
  /** Rejects with an AppError. */
  logs(host: MemberId, wish: LogWish): Promise<{ readonly text: string; readonly cursor: string }>;
  /** Measures this host, and the ways between it and some others. Never rejects. */
  examine(): Promise<readonly Finding[]>;
}
