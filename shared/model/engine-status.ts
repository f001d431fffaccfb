import { Type, type Static } from "typebox";
import { Nullable } from "./nullable.ts";

/** A database's replication position, as an engine-specific string. */
export type Position = string;

const Text = Type.String({ maxLength: 4096 });

const ReplicationLink = Type.Object({
  uuid: Nullable(Text),
  address: Nullable(Text),
  /** Engine-specific link state, such as `follow`, `disconnected` or `online`. */
  state: Text,
  /** Replication lag, or null if the engine does not report it. */
  lagS: Nullable(Type.Number()),
  /** The engine's error message, or null if the link is healthy. */
  error: Nullable(Text),
});
export type ReplicationLink = Readonly<Static<typeof ReplicationLink>>;

/** Returns whether the link is streaming live writes. A link in its initial sync has neither error nor lag. */
export function isStreaming(link: ReplicationLink | undefined): link is ReplicationLink & { lagS: number } {
  return link?.error === null && link.lagS !== null;
}

/** Identifies the replica set restore that data derives from. See `Primary` in the registry. */
export const Generation = Type.Object({ replicaset: Text, index: Type.Integer({ minimum: 0 }) });
export type Generation = Readonly<Static<typeof Generation>>;

/** A database's self-reported status. */
const EngineReport = Type.Object({
  uuid: Nullable(Text),
  version: Text,
  /** False until the database has been configured once. */
  configured: Type.Boolean(),
  takesWrites: Type.Boolean(),
  position: Text,
  /**
   * Replication history ids; nodes that share one have data in common. Absent if there is no data worth keeping, empty
   * while loading.
   */
  history: Type.Optional(Type.Array(Text, { maxItems: 4 })),
  /** Set if the engine lost its position in a restart. `position` is then a lower bound recorded by the agent. */
  restored: Type.Optional(Type.Literal(true)),
  /**
   * With `restored`: the time up to which the data is complete, in epoch milliseconds by the host's clock. That is when
   * the agent last recorded the position or, without a journal, when the data was last saved.
   */
  dataAt: Type.Optional(Type.Number()),
  /** With `restored`: an upper bound on the position. Absent if unknown. */
  atMost: Type.Optional(Text),
  /** With `restored`: set if the database received no write after `position`. */
  isAll: Type.Optional(Type.Literal(true)),
  /** Set if the position is known but nothing has arrived since a restart, so unflushed writes may be missing. */
  reloaded: Type.Optional(Type.Literal(true)),
  /** Increases with each primary whose writes the data contains. Absent if the engine does not report it. */
  turn: Type.Optional(Type.Number()),
  /** Set if replication stopped because the node has writes that its primary lacks, or cannot apply the primary's. */
  diverged: Type.Optional(Type.Literal(true)),
  /** Set if the node stopped while writes awaited replicas. It cannot accept writes until another node has. */
  stuck: Type.Optional(Type.Literal(true)),
  /** Absent if the data never came from a restored backup. */
  generation: Type.Optional(Generation),
  /** Why a writable database still rejects writes: its memory or disk is full. */
  refuses: Type.Optional(Text),
  /** A non-fatal limitation of the database and its cause, for the operator. */
  warning: Type.Optional(Text),
  tls: Type.Optional(Type.Literal(true)),
  /** Redis users that may write although muster does not manage them. Absent: none. */
  otherWriters: Type.Optional(Type.Array(Type.String())),
  /** Set if the database acknowledges a write only once enough replicas have it. */
  promise: Type.Optional(Type.Literal("safe")),
  /** Set while this node's host grants the primary a failsafe lease. */
  agreed: Type.Optional(Type.Literal(true)),
  /** Memory used by the database's data. */
  dataBytes: Type.Optional(Type.Number()),
  /** Counters since process start, and current gauges. Absent if the engine does not report them. */
  counts: Type.Optional(
    Type.Object({
      keys: Type.Number(),
      /** Memory in use in bytes, including overhead. */
      memory: Type.Number(),
      requests: Type.Number(),
      hits: Type.Number(),
      misses: Type.Number(),
      evicted: Type.Number(),
      expired: Type.Number(),
      /** Network traffic in bytes. */
      received: Type.Number(),
      sent: Type.Number(),
    }),
  ),
  requestsPerSecond: Type.Number(),
  connections: Type.Number(),
  uptimeS: Type.Number(),
  replication: Type.Array(ReplicationLink, { maxItems: 64 }),
});
export type EngineReport = Readonly<Static<typeof EngineReport>>;

/** A copy of a database's data from before it was reinitialized. */
const RetainedDataCopy = Type.Object({
  name: Text,
  path: Text,
  atMs: Type.Number(),
  bytes: Type.Number(),
  reason: Text,
});
export type RetainedDataCopy = Readonly<Static<typeof RetainedDataCopy>>;

/** An agent's status report for a database on its host. */
export const EngineStatus = Type.Object({
  uuid: Text,
  /** The configuration version that the node has applied. Null if none, or if it is not registered. */
  applied: Nullable(Type.Integer({ minimum: 0 })),
  /** Why the node has not applied the newest configuration version. */
  error: Nullable(Text),
  /** Null while the database is unresponsive. */
  report: Nullable(EngineReport),
  /** The installed engine version, if it differs from the running one. */
  installed: Type.Optional(Text),
  /** Set if the process runs as the agent's user but could be isolated. See agent/databases/data/legacy-process-isolation.ts. */
  beside: Type.Optional(Type.Literal(true)),
  /** Retained data copies, newest last. Absent if there are none. */
  copies: Type.Optional(Type.Array(RetainedDataCopy, { maxItems: 64 })),
  /** Backup status of the node's replica set. Absent if it needs no backups. */
  backup: Type.Optional(
    Type.Object({
      /** Times of the newest known backup and of the newest that this host can access, in epoch milliseconds. */
      newestMs: Nullable(Type.Number()),
      ownMs: Nullable(Type.Number()),
      isLate: Type.Boolean(),
      /** Cause and time (epoch milliseconds) of the last backup failure. */
      error: Nullable(Text),
      failedMs: Type.Optional(Type.Number()),
    }),
  ),
});
export type EngineStatus = Readonly<Static<typeof EngineStatus>>;
