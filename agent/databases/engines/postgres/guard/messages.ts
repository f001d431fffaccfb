import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import type { Settings } from "#shared/databases/engines/postgres/options.ts";
import type { History } from "#shared/databases/engines/postgres/timelines.ts";
import type { ArchiveWork } from "./archive-messages.ts";

// The agent sends the guard one line of JSON on each connection, and gets one back. A guard keeps running when muster
// is upgraded, so only add to these messages. parse-request.ts has the requests' schemas.

/** Names in a replica's directory, which is the guard's working directory. */
export const GUARD_SOCKET = "guard.sock";
export const DATA_DIRECTORY = "data";
export const CONFIG_DIRECTORY = "config";
/** The prefix of the directories with WAL that a rewind has removed. */
export const REWOUND_WAL_PREFIX = "rewound-wal-";

/** Names in `CONFIG_DIRECTORY`. */
export const SETTINGS_FILE = "postgresql.conf";
export const ACCESS_FILE = "pg_hba.conf";
export const PASSWORD_FILE = "pgpass";

/** Work on the data directory, during which no server runs. */
export type DataTask =
  | { readonly type: "initialize"; readonly major: number | null }
  /** `source`: a connection string. */
  | { readonly type: "clone"; readonly major: number; readonly source: string }
  /** `history` is the source's. The WAL from `forkLsn` on is retained. */
  | { readonly type: "rewind"; readonly source: string; readonly history: History; readonly forkLsn: number };

export type GuardRequest =
  | { readonly type: "state" }
  | { readonly type: "archive"; readonly work: ArchiveWork }
  /** Has PostgreSQL check the parameters, without applying them. */
  | { readonly type: "validate"; readonly major: number | null; readonly settings: Settings }
  /** Checks that a server would start with these settings, and within this much memory. */
  | {
      readonly type: "tryStart";
      readonly major: number | null;
      readonly settings: Settings;
      readonly memoryBytes: number;
    }
  /** Replaces the configuration files, and has a running server reload them. */
  | {
      readonly type: "configure";
      readonly settings: Settings;
      readonly files: Readonly<Record<string, string>>;
    }
  /** Starts the server as a standby, unless it runs. */
  | { readonly type: "start" }
  /** Asks whether the server accepts sessions, and for its status if not. */
  | { readonly type: "inspectClosed" }
  /** Begins the task, unless one is under way. */
  | { readonly type: "begin"; readonly task: DataTask }
  /** Begins to promote the standby. From then on, the guard enforces the lease. `timeline` null: the next one. */
  | { readonly type: "promote"; readonly lease: Lease | null; readonly timeline: number | null }
  /** Extends the lease, if the server was promoted in its term. */
  | { readonly type: "renew"; readonly lease: Lease }
  /** Begins to restart the server as a standby, if it was promoted. */
  | { readonly type: "demote" }
  | { readonly type: "restartStandby" }
  /** Begins to restart a primary as a primary, under the same lease. `overrides` last until the next start. */
  | { readonly type: "restartPrimary"; readonly overrides: Settings };

export interface GuardState {
  /** The version that the next start would run. Empty if none is installed. */
  readonly version: string;
  readonly hasData: boolean;
  /** The history of the newest timeline with WAL, and the timeline that recovery aims at. Null without data, and during a task. */
  readonly wal: { readonly history: History; readonly target: number } | null;
  /** The disk space that the data and the WAL used a moment ago. */
  readonly dataBytes: number;
  readonly walBytes: number;
  /** Identifies one run of the server. Null while there is none. */
  readonly server: string | null;
  /** Whether the server is being stopped, or is about to be started. */
  readonly isRestarting: boolean;
  /** Whether the last server had shut down cleanly, having sent all its WAL to the connected replicas. */
  readonly stoppedCleanly: boolean;
  /** Set from a promotion until no session can commit any more. `term` null: there is no lease. */
  readonly primary: {
    readonly term: number | null;
    readonly hasLapsed: boolean;
    readonly isEnding: boolean;
  } | null;
  readonly task: {
    readonly type: DataTask["type"];
    readonly bytes: number;
    readonly totalBytes: number;
  } | null;
  /** Why the last task failed. `isFinal`: another attempt would fail too. */
  readonly failure: { readonly message: string; readonly isFinal: boolean } | null;
  readonly hasRewoundWal: boolean;
}

/** A standby that has replayed all its WAL, and still accepts no sessions. See closed-standby.ts. */
export interface ClosedStandby {
  readonly systemId: string;
  readonly endLsn: number;
  readonly settings: Settings;
}

export interface GuardReply {
  readonly state: GuardState;
  readonly isOpen?: true;
  readonly closed?: ClosedStandby;
  /** The parameters and files that `configure` has changed. */
  readonly changed?: readonly string[];
  /** A parameter that `validate` or `tryStart` refuses. */
  readonly refused?: { readonly option: string; readonly reason: string };
  /** Why the request has failed. */
  readonly error?: string;
  /** Set if the request has failed because the data is damaged. */
  readonly isDamaged?: true;
}
