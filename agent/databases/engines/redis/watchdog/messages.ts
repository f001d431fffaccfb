import type { Access } from "#agent/databases/engines/redis/connection-credentials.ts";
import type { Command } from "#agent/databases/engines/redis/fence-commands.ts";

// The agent and the lease watchdog exchange lines of JSON. After an upgrade their versions differ, so only add fields.

export const WATCHDOG_SOCKET = "control.sock";
/** Delay between attempts to connect, and how long `maxclients` stays raised. */
export const WATCHDOG_RETRY_MS = 100;

/** How to reach and fence one Redis. */
export interface Target extends Omit<Access, "renamed"> {
  readonly host: string;
  readonly port: number;
  readonly renamed: Readonly<Record<string, string>>;
  /** The `run_id` of the process that the agent has verified. Any later process starts fenced. */
  readonly runId: string | null;
  /** The value of `min-replicas-max-lag` outside a hold. */
  readonly replicaLag: string;
  /** Extra commands for the fence. If omitted, the previous ones apply. */
  readonly fenceCommands?: readonly Command[];
  /** Whether the proxy has replicas confirm each write, which a replaced primary's replicas stop doing. */
  readonly confirmsWrites: boolean;
}

/** Each is a method of `LeaseEnforcer`. */
export type Call =
  | { readonly type: "renew"; readonly untilMs: number }
  | { readonly type: "watch" | "confirm" | "release" | "unpause" | "raiseClientLimit" };

export type WatchdogRequest = Call & {
  readonly id: number;
  /** The agent's version. */
  readonly version: string;
  /** Identifies the database, and keeps its lease's expiry for the next watchdog. */
  readonly leaseFile: string;
  readonly target: Target;
};

export interface WatchdogResponse {
  readonly id: number;
  /** Whether the call succeeded and the watchdog has a connection on which to fence Redis. */
  readonly isReady: boolean;
}
