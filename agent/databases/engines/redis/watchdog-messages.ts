import type { ProcessIdentity } from "#agent/host/supervision/process-identity.ts";
import type { Access } from "./connection-credentials.ts";
import type { Command } from "./fence-commands.ts";

// The requests of Redis's driver to the lease watchdog. After an upgrade their versions differ, so only add fields.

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
  | { readonly type: "watch" | "confirm" | "release" | "raiseClientLimit" };

export type RedisRequest = Call & {
  /** Identifies the database, and keeps its lease's expiry for the next watchdog. */
  readonly leaseFile: string;
  readonly target: Target;
};
