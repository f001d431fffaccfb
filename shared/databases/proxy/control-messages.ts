import { Type, type Static } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";

const Port = Type.Integer({ minimum: 1, maximum: 65_535 });

const Login = Type.Object({ name: Type.String(), password: Type.String() });

/** A Redis server, and the application's login there. */
const Server = Type.Object({ host: Type.String(), port: Port, login: Nullable(Login) });
export type Server = Readonly<Static<typeof Server>>;

const ConfirmationConfig = Type.Object({
  replicas: Type.Integer({ minimum: 1 }),
  /** Login used for confirming writes, or null if the database requires none. */
  login: Nullable(Login),
});
export type ConfirmationConfig = Readonly<Static<typeof ConfirmationConfig>>;

const Route = Type.Object({
  replicaset: Type.String(),
  port: Port,
  /** The node to proxy to, or null if none is currently available. */
  target: Nullable(Type.Object({ host: Type.String(), port: Port })),
  /** The route's term, which increases with each primary change: the same target may have been a replica since. */
  term: Type.Integer(),
  /**
   * Number of replicas that must have a write before its reply is released, since Redis replies before replicating.
   * Null disables this.
   */
  safe: Nullable(ConfirmationConfig),
  /** All replicas of a `safe` Redis. Absent while older agents may run one without an AOF: WAIT alone decides. */
  peers: Type.Optional(Type.Array(Server)),
  /** Set when a read port targets the primary, so the proxy must block writes. `login` is the registered one. */
  readOnly: Type.Optional(Type.Object({ protocol: Type.Enum(["resp", "iproto"]), login: Nullable(Login) })),
});
export type Route = Readonly<Static<typeof Route>>;

/** The proxy's complete configuration, which the agent sends as one line of JSON on each change. */
export const ProxyConfig = Type.Object({
  /** IP addresses that the database proxy listens on. */
  listen: Type.Array(Type.String()),
  routes: Type.Array(Route),
});
export interface ProxyConfig {
  readonly listen: readonly string[];
  readonly routes: readonly Route[];
}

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
export const ProxyReport = Type.Object({ version: Type.String(), ports: Type.Array(PortReport) });
export type ProxyReport = Readonly<Static<typeof ProxyReport>>;
