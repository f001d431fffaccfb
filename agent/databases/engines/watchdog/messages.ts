import type { Access } from "#agent/databases/engines/redis/connection-credentials.ts";
import type { Command } from "#agent/databases/engines/redis/fence-commands.ts";
import type { ProcessIdentity } from "#agent/host/supervision/process-identity.ts";
import type { SocketAddress } from "#agent/ports/listen-address.ts";
import type { Delegation, FailsafeLeases } from "#shared/databases/ha/failsafe-renewer.ts";

// The agent and the lease watchdog exchange lines of JSON. After an upgrade their versions differ, so only add fields.

export const WATCHDOG_SOCKET = "control.sock";
/** The delegations from which a restarted watchdog resumes. */
export const DELEGATIONS_FILE = "delegations";
/** Delay between attempts to connect, and how long `maxclients` stays raised. */
export const WATCHDOG_RETRY_MS = 100;

/** How to reach and fence one Redis. */
export interface Target extends Omit<Access, "renamed"> {
  readonly host: string;
  readonly port: number;
  readonly renamed: Readonly<Record<string, string>>;
  /** The `run_id` of the process that the agent has verified. Any later process starts fenced. */
  readonly runId: string | null;
  /** The leader of the process group, if the agent runs Redis. If omitted, the previous one applies. */
  readonly process?: ProcessIdentity;
  /** The directory of the signal pipes of that process's unit. Null if it runs as the agent's user. */
  readonly signalPipes?: string | null;
  /** The value of `min-replicas-max-lag` outside a hold. */
  readonly replicaLag: string;
  /** Extra commands for the fence. If omitted, the previous ones apply. */
  readonly fenceCommands?: readonly Command[];
  /** Whether the proxy has replicas confirm each write, which a replaced primary's replicas stop doing. */
  readonly confirmsWrites: boolean;
  /** The term and process of the promotion, and `min-replicas-to-write` without the fence. Null once the agent fences. */
  readonly promotion?: {
    readonly term: number;
    readonly runId: string;
    readonly replicasNeeded: string;
  } | null;
}

/** Each is a method of `LeaseEnforcer`. */
export type Call =
  | { readonly type: "renew"; readonly untilMs: number }
  | { readonly type: "watch" | "confirm" | "release" | "unpause" | "raiseClientLimit" };

export type RedisRequest = Call & {
  /** Identifies the database, and keeps its lease's expiry for the next watchdog. */
  readonly leaseFile: string;
  readonly target: Target;
};

/** How the watchdog passes a lease on to a database. */
export type LeaseRecipient =
  | { readonly engine: "redis"; readonly leaseFile: string }
  | { readonly engine: "tarantool"; readonly workDir: string };

/** How this host's watchdog talks to those of other hosts. */
interface WatchdogNetwork {
  readonly listen: readonly SocketAddress[];
  readonly key: string | null;
}

export interface DelegateRequest {
  readonly type: "delegate";
  readonly node: string;
  readonly delegation: Delegation | null;
  readonly recipient: LeaseRecipient;
  /** The database's process, or null if the agent does not run it. */
  readonly pid: number | null;
  readonly network: WatchdogNetwork;
  /** Whether a restarted watchdog may resume the delegation. Agents before 0.6.0 assume that it does not. */
  readonly mayResume?: true;
}

export type Request =
  | RedisRequest
  | DelegateRequest
  | { readonly type: "confirmQuorum"; readonly node: string };

export type WatchdogRequest = Request & {
  readonly id: number;
  /** The agent's version. */
  readonly version: string;
  /** When the agent's process started, in clock ticks since boot. Absent before 0.6.0. */
  readonly startTicks?: string | undefined;
};

export interface WatchdogResponse {
  /** The request's ID, or `QUORUM_CHECK`. */
  readonly id: number;
  /** Whether the call succeeded and the watchdog has a connection on which to fence Redis. */
  readonly isReady: boolean;
  /** The response to `delegate`. Absent from a watchdog before 0.5.0, which grants no leases. */
  readonly leases?: FailsafeLeases;
  /** The response to a `delegate` with `mayResume` that has not taken effect yet, as on a slow disk. */
  readonly isPending?: true;
  /** Why Redis's fence depends on the watchdog. */
  readonly warning?: string | null;
}

/** The ID of the watchdog's own question on a connection that has delegated. The reply is `confirmQuorum`, or none. */
export const QUORUM_CHECK = 0;
