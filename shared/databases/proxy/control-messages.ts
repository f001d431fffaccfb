import { Type, type Static } from "typebox";

import type { Login } from "#shared/databases/desired-state.ts";
import type { WatchedNode } from "#shared/databases/ha/failsafe-renewer.ts";
import type { ReplicaTrust } from "#shared/databases/tls.ts";
import { Nullable } from "#shared/model/nullable.ts";
import type { ClientProtocol } from "#shared/model/engine-kinds.ts";

const Port = Type.Integer({ minimum: 1, maximum: 65_535 });

export interface Endpoint {
  readonly host: string;
  readonly port: number;
  readonly tls?: ReplicaTrust;
}

/** A Redis server, and the application's login there. */
export interface Server extends Endpoint {
  readonly login: Login | null;
}

export interface ConfirmationConfig {
  readonly replicas: number;
  /** Login used for confirming writes, or null if the database requires none. */
  readonly login: Login | null;
}

/**
 * A draining proxy of an older version gets routes too. It closes a port's connections when any field that it does not
 * know appears or changes, except within `withoutAgent`.
 */
export interface Route {
  readonly replicaset: string;
  readonly port: number;
  /** The node to proxy to, or null if none is currently available. */
  readonly target: Endpoint | null;
  /** Whether clients may or must use TLS. Absent: their traffic passes as it is. */
  readonly tls?: "optional" | "required";
  /** The users besides the application's that have a variant for this port. See proxy-user-variants.ts. */
  readonly users?: readonly string[];
  /** The route's term, which increases with each primary change: the same target may have been a replica since. */
  readonly term: number;
  /**
   * Number of replicas that must have a write before its reply is released, since Redis replies before replicating.
   * Null disables this.
   */
  readonly safe: ConfirmationConfig | null;
  /** All replicas of a `safe` Redis. */
  readonly peers?: readonly Server[];
  /** Set when a read port targets the primary, so the proxy must block writes. `login` is the registered one. */
  readonly readOnly?: { readonly protocol: ClientProtocol; readonly login: Login | null };
  /** Lets a proxy without an agent follow the primary. */
  readonly withoutAgent?: {
    /** The replica set's term, even while it has no primary. */
    readonly term: number;
    /** The primary that this route was made for, or null if there is none. */
    readonly primary: { readonly node: string; readonly term: number } | null;
    /** Each replica, and this port's route if that is the primary instead. */
    readonly replicas: readonly (WatchedNode & { readonly route: Route })[];
  };
}

/** A proxy's datagram to a replica's watchdog, and the reply, which is sent only if the replica holds a lease. */
export type PrimaryQuery = { readonly node: string; readonly nonce: string } & (
  | { readonly type: "locate" }
  | { readonly type: "located"; readonly term: number }
);

/** The proxy's complete configuration, which the agent sends as one line of JSON on each change. */
export interface ProxyConfig {
  /** IP addresses that the database proxy listens on. */
  readonly listen: readonly string[];
  /** The ports that listen on other addresses than `listen`. Absent if there are none. */
  readonly private?: { readonly ports: readonly number[]; readonly listen: readonly string[] };
  readonly routes: readonly Route[];
  /** The key for datagrams to lease watchdogs. */
  readonly key: string | null;
  /** The certificate and key for TLS clients, in PEM. Absent if no route needs them, or the host has none. */
  readonly identity?: { readonly certificate: string; readonly key: string };
  /** False if the agent may have missed a failover. */
  readonly hasQuorum: boolean;
}

/** What a proxy's connections depend on. */
export type Routing = Pick<ProxyConfig, "routes" | "identity">;

/** The proxy to which a running one hands its ports. */
export interface Successor {
  readonly command: readonly [string, ...string[]];
  readonly build: string;
}

export type ProxyRequest = ProxyConfig | { readonly successor: Successor };

const Count = Type.Integer({ minimum: 0 });

const PortReport = Type.Object({
  replicaset: Type.String(),
  port: Port,
  /** Why clients may be unable to connect, or null if the port works. */
  trouble: Nullable(Type.String()),
  /** Connection counts: open now, accepted since the proxy started, and refused for lack of capacity or a primary. */
  open: Count,
  taken: Count,
  refused: Count,
  /** Bytes that clients have sent and received. */
  sent: Count,
  got: Count,
});
export type PortReport = Readonly<Static<typeof PortReport>>;

/** The proxy's status report to its agent, as one line of JSON. */
export const ProxyReport = Type.Object({
  version: Type.String(),
  process: Type.Object({
    pid: Type.Integer(),
    build: Type.String(),
    handoverFailure: Nullable(Type.String()),
  }),
  ports: Type.Array(PortReport),
});
export type ProxyReport = Readonly<Static<typeof ProxyReport>>;
