import type { AgentListener } from "#shared/model/agent-listeners.ts";
import type { ClosedPort } from "#shared/model/unavailable-database-port.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { HostFacts } from "#shared/model/host-facts.ts";
import type { HostInstances } from "#shared/model/instance-reports.ts";
import type { ServiceReport } from "#shared/model/service-reports.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import type { SettingsReport } from "#shared/model/settings.ts";
import type { ShutdownNotice } from "#shared/model/shutdown-notice.ts";
import type { EngineRelease } from "#shared/model/engine-status.ts";
import type { BackupStoreReport } from "#shared/model/backup-places.ts";
import type { EngineInstallations } from "#shared/model/engine-installations.ts";

export type Liveness = "alive" | "suspect" | "dead" | "left" | "unknown";

/** A host's self-description, written only by that host and gossiped. */
export interface HostReport {
  readonly peer: MemberId;
  readonly name: string;
  readonly facts: HostFacts;
  readonly apiUrls: readonly string[];
  readonly meshAddrs: readonly string[];
  /** Status of the host's monitored services. Absent if it has not reported them. */
  readonly services?: readonly ServiceReport[];
  readonly instances?: HostInstances;
  /** `HOST:PORT` of the host's Sentinel endpoint, where Redis clients look up the primary. */
  readonly sentinel?: string;
  /** Database engines installed on the host. See `EngineKind`. */
  readonly engines?: readonly string[];
  /** The installed versions of those engines. */
  readonly releases?: Readonly<Record<string, EngineRelease>>;
  /** Replaces `releases` for the engines with several major versions on one host. */
  readonly installations?: EngineInstallations;
  readonly listeners?: readonly AgentListener[];
  /** Ports next in line for database allocation that other programs on the host already use. */
  readonly takenPorts?: readonly number[];
  /** Replica set ports that are unavailable to applications on the host. */
  readonly closedPorts?: readonly ClosedPort[];
  /** Issues that the host has detected on itself. */
  readonly troubles?: readonly HostIssue[];
  readonly settings?: SettingsReport;
  readonly backupStore?: BackupStoreReport;
  readonly shutdown?: ShutdownNotice;
}

export interface HostView {
  readonly report: HostReport | null;
  readonly liveness: Liveness;
  /** Orders a host's reports: by agent start count, then by report count since that start. */
  readonly version: { readonly incarnation: number; readonly count: number } | null;
  /** Monotonic milliseconds since the last direct or gossiped proof that the host is alive; null if never. */
  readonly lastSeenMsAgo: number | null;
  /** Round trip and clock offset as measured from here (positive: the peer's clock is ahead). */
  readonly rttMs: number | null;
  readonly clockOffsetMs: number | null;
  /** Whether the peer's clock skew needs an operator's attention. False if the skew is unknown. */
  readonly clockAlarm: boolean;
}

/** This agent's own health, as measured by the membership protocol. */
export interface OwnHealth {
  /** This agent's health, 0 (good) to 8 (very slow). SWIM timeouts scale by score + 1 (Lifeguard, section IV-A). */
  readonly score: number;
  /** This agent's largest event loop timer delay within the last 10 to 20 seconds. */
  readonly loopDelayMs: number;
}

/** Tracks the liveness of all members and the facts they publish. Plays no part in elections. */
export interface Membership {
  view(peer: MemberId): HostView;
  /** Returns whether a member has been seen and is not known to be dead. Suspects count as alive. */
  isAlive(peer: MemberId): boolean;
  self(): OwnHealth;
  /** Publishes this host's own facts to all agents. */
  publish(report: HostReport): void;
  onChange(listener: (peer: MemberId) => void): Disposable;
}
