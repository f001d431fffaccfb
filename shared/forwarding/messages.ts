import { Type, type Static } from "typebox";

const Port = Type.Integer({ minimum: 1, maximum: 65_535 });
const Nullable = <T extends Parameters<typeof Type.Union>[0][number]>(schema: T) =>
  Type.Union([schema, Type.Null()]);

const Login = Type.Object({ name: Type.String(), password: Type.String() });

/** A Redis server, and the application's login there. */
const Server = Type.Object({ host: Type.String(), port: Port, login: Nullable(Login) });
export type Server = Readonly<Static<typeof Server>>;

const Safe = Type.Object({
  replicas: Type.Integer({ minimum: 1 }),
  /** As whom they are asked. Null: the database asks for no login. */
  login: Nullable(Login),
});
export type Safe = Readonly<Static<typeof Safe>>;

/** Where connections to the port of a replica set lead. */
const Route = Type.Object({
  replicaset: Type.String(),
  port: Port,
  /** Who takes writes; null: nobody for now. */
  target: Nullable(Type.Object({ host: Type.String(), port: Port })),
  /** Grows with each change of the master: the same one may have been another's replica in between. */
  term: Type.Integer(),
  /** Redis answers before it replicates: the answer to a write is held back until so many replicas have it. Null: it is not. */
  safe: Nullable(Safe),
  /** With `safe`: all replicas. Absent while older agents may run one without an append-only file: then WAIT alone decides. */
  peers: Type.Optional(Type.Array(Server)),
  /** The target of a read port is the primary: the proxy keeps writes from it. `login` is the registered one. */
  readOnly: Type.Optional(Type.Object({ protocol: Type.Enum(["resp", "iproto"]), login: Nullable(Login) })),
});
export type Route = Readonly<Static<typeof Route>>;

/** What a host's forwarder is told: all there is, each time. One line of JSON. */
export const Orders = Type.Object({
  /** IP addresses. */
  listen: Type.Array(Type.String()),
  routes: Type.Array(Route),
});
export interface Orders {
  readonly listen: readonly string[];
  readonly routes: readonly Route[];
}

const Count = Type.Integer({ minimum: 0 });

/** How the port of a replica set is on this host. */
const PortReport = Type.Object({
  replicaset: Type.String(),
  port: Port,
  /** Why clients may not get in, in words; null: they do. */
  trouble: Nullable(Type.String()),
  /** Connections: now, since the forwarder has begun, and those of them for which there was no room or no master in time. */
  open: Count,
  taken: Count,
  refused: Count,
  /** Bytes that clients have sent and got. */
  sent: Count,
  got: Count,
});
export type PortReport = Readonly<Static<typeof PortReport>>;

/** What a forwarder tells its agent. One line of JSON. */
export const ForwarderReport = Type.Object({
  /** Of its software. */
  version: Type.String(),
  ports: Type.Array(PortReport),
});
export type ForwarderReport = Readonly<Static<typeof ForwarderReport>>;
