import type { SocketAddress } from "#agent/ports/listen-address.ts";
import type { Delegation, FailsafeLeases } from "#shared/databases/ha/failsafe-renewer.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";

// The agent and the lease watchdog exchange lines of JSON. After an upgrade their versions differ, so only add fields.

export const WATCHDOG_SOCKET = "control.sock";
/** The delegations from which a restarted watchdog resumes. */
export const DELEGATIONS_FILE = "delegations";
/** Delay between attempts to connect, and how long `maxclients` stays raised. */
export const WATCHDOG_RETRY_MS = 100;

/** What the watchdog needs to pass a lease on to a database of each engine. */
interface LeaseLocations {
  readonly redis: { readonly leaseFile: string };
  readonly tarantool: { readonly workDir: string };
  readonly postgres: { readonly workDir: string };
}

export type LeaseRecipient<Kind extends EngineKind = EngineKind> = {
  readonly [K in Kind]: { readonly engine: K } & LeaseLocations[K];
}[Kind];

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
  /** The watchdog of 0.6.0 resumes a delegation after its restart only if this is set. */
  readonly mayResume: true;
}

/** @typeParam Own The requests that a driver sends to its own `LeaseHandler`. */
export type Request<Own = never> =
  | Own
  | DelegateRequest
  | { readonly type: "confirmQuorum"; readonly node: string };

export type WatchdogRequest<Own = never> = Request<Own> & {
  readonly id: number;
  /** The agent's version. */
  readonly version: string;
  /** When the agent's process started, in clock ticks since boot. */
  readonly startTicks: string | undefined;
};

export interface WatchdogResponse {
  /** The request's ID, or `QUORUM_CHECK`. */
  readonly id: number;
  /** Whether the call succeeded and the watchdog has a connection on which to fence the database. */
  readonly isReady: boolean;
  /** The response to `delegate`. */
  readonly leases?: FailsafeLeases;
  /** The response to a `delegate` that has not taken effect yet, as on a slow disk. */
  readonly isPending?: true;
  /** Why the database's fence depends on the watchdog. */
  readonly warning?: string | null;
}

/** The ID of the watchdog's own question on a connection that has delegated. The reply is `confirmQuorum`, or none. */
export const QUORUM_CHECK = 0;

/** Makes the watchdog exit as soon as that delays no fence. Its supervisor then starts the next. */
export const RESTART_SIGNAL = "SIGUSR2";
