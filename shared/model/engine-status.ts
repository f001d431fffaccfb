import { Type, type Static, type TObject, type TOptional } from "typebox";
import type { EngineKind } from "./engine-kinds.ts";
import { Nullable } from "./nullable.ts";
import { ShardingReport } from "./sharding.ts";

export type { Position } from "./replication-positions.ts";

const Text = Type.String({ maxLength: 4096 });

const ReplicationLink = Type.Object({
  uuid: Nullable(Text),
  address: Nullable(Text),
  /** Engine-specific state of a replication link, such as `follow`, `disconnected` or `online`. */
  state: Text,
  /** Replication lag, or null if the engine does not report it. */
  lagS: Nullable(Type.Number()),
  /** The engine's error message, or null if the replication link is healthy. */
  error: Nullable(Text),
});
export type ReplicationLink = Readonly<Static<typeof ReplicationLink>>;

/** Whether a replication link is streaming live writes. In its initial sync it has neither error nor lag. */
export function isStreaming(link: ReplicationLink | undefined): link is ReplicationLink & { lagS: number } {
  return link?.error === null && link.lagS !== null;
}

/** Identifies the backup restore that a replica set's data derives from. See `Primary` in the registry. */
export const Generation = Type.Object({ replicaset: Text, index: Type.Integer({ minimum: 0 }) });
export type Generation = Readonly<Static<typeof Generation>>;

/** The primary term that a Redis's data is from. See `DataPosition`. */
export const DataEpoch = Type.Object({
  term: Type.Number(),
  isExact: Type.Boolean(),
  /** Set if this database was that term's primary, and synced each write before replicating it. */
  isSource: Type.Optional(Type.Boolean()),
});

/** An engine's version. Redis and Valkey number theirs separately; old backups name no product. */
export const EngineRelease = Type.Object({
  version: Text,
  product: Type.Optional(Type.Enum(["redis", "valkey", "tarantool", "postgres"])),
});
export type EngineRelease = Readonly<Static<typeof EngineRelease>>;

/** How much of a full sync a replica has received, or how much of that or of its own files it has loaded. */
const SyncProgress = Type.Object({
  phase: Type.Enum(["receiving", "loading"]),
  bytes: Type.Number(),
  /** Null if the primary streams its snapshot while writing it. */
  totalBytes: Nullable(Type.Number()),
});
export type SyncProgress = Readonly<Static<typeof SyncProgress>>;

/** The part of a database's status that the cluster acts on. An engine reports those conditions that it can be in. */
const CommonReport = Type.Object({
  uuid: Nullable(Text),
  ...EngineRelease.properties,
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
   * If a restart lost the replication position: the time up to which the data is complete (epoch ms, host's clock).
   * That is when the agent last recorded the position or, without a journal, the last save of the data.
   */
  dataAt: Type.Optional(Type.Number()),
  /** Set if a restarted database has its position but no new data yet, so unflushed writes may be missing. */
  reloaded: Type.Optional(Type.Literal(true)),
  /** Set while the data is not yet in the log that makes it durable, as after a full sync. */
  lacksAof: Type.Optional(Type.Literal(true)),
  /** Set if a replica has discarded its data for a full sync that failed. A restart loads the data again. */
  isEmptied: Type.Optional(Type.Literal(true)),
  /** Set from shortly before a planned restart until the process has stopped. */
  isRestarting: Type.Optional(Type.Literal(true)),
  /** Set while a replica may not reconnect. See `SyncPermission`. */
  isSyncPaused: Type.Optional(Type.Literal(true)),
  sync: Type.Optional(SyncProgress),
  /** How often a replica's current full sync has started over. Absent: never. */
  syncRestarts: Type.Optional(Type.Integer()),
  /** The output buffer limit at which a primary dropped a replica that has yet to recover. */
  overflowedLimitBytes: Type.Optional(Type.Number()),
  /** Set if replication stopped because the node has writes that its primary lacks, or cannot apply the primary's. */
  diverged: Type.Optional(Type.Literal(true)),
  /** What is known to be damaged in the replica's data. Its log, and so its position, is sound. */
  damage: Type.Optional(Text),
  /** Set if the host may sort text differently than the hosts on which the indexes were built. */
  hasOtherCollation: Type.Optional(Type.Literal(true)),
  /** Set if the node stopped while writes awaited replicas. It cannot accept writes until another node has. */
  stuck: Type.Optional(Type.Literal(true)),
  /** The backup restore that the database's data derives from. Absent if there was none. */
  generation: Type.Optional(Generation),
  /** Why a writable database still rejects writes: its memory or disk is full. With `storage`, it is only about to, unless `onlyDeletes` is set. */
  refuses: Type.Optional(Text),
  /** The free space of the replica's disk, while that is low. See shared/databases/disk-pressure.ts. */
  lowDiskBytes: Type.Optional(Type.Number()),
  /** Set if the replica has taken its share of that disk. */
  isDiskFull: Type.Optional(Type.Literal(true)),
  /** Set while clients can only read and delete, for lack of space on this disk or on those of other replicas. */
  onlyDeletes: Type.Optional(Type.Literal(true)),
  /** Set if the cause of `refuses` is the memory limit. */
  isMemoryFull: Type.Optional(Type.Literal(true)),
  /** Set if a primary with the trait `hasQuorum` has too few replicas for its write quorum. */
  lacksQuorum: Type.Optional(Type.Literal(true)),
  /**
   * Set while too few hosts can connect to this primary's port, and until it has a successor. Lists the nodes of its
   * set for which that holds.
   */
  blockedPorts: Type.Optional(Type.Array(Text, { maxItems: 64 })),
  /** Set if the primary is at work but does not respond. The other fields are then from its last response. */
  isBusy: Type.Optional(Type.Literal(true)),
  /** A non-fatal limitation of the database and its cause, for the operator. */
  warning: Type.Optional(Text),
  /** Why a replica does not connect to the external server that it follows. `warning` includes it. */
  sourceObstacle: Type.Optional(Text),
  /** Set if the database uses TLS with the operator's own files, which the proxy cannot inspect. */
  tls: Type.Optional(Type.Literal(true)),
  /** Options that take effect at the database's next start. Absent: none. */
  pendingOptions: Type.Optional(Type.Array(Text)),
  /** Users that may write although muster does not manage them. Absent: none. */
  otherWriters: Type.Optional(Type.Array(Type.String())),
  /** Set if the database acknowledges a write only once enough replicas have it. */
  promise: Type.Optional(Type.Literal("safe")),
  /** Set while this node's host grants the primary a failsafe lease. */
  agreed: Type.Optional(Type.Literal(true)),
  /** The host grants no more failsafe leases to the primaries before this term. */
  refusesBelow: Type.Optional(Type.Integer({ minimum: 0 })),
  /** Since before this report, the replica has confirmed no write of a primary before this term. */
  confirmsFrom: Type.Optional(Type.Integer({ minimum: 0 })),
  /** Absent if the database has no buckets and does not run vshard. */
  sharding: Type.Optional(ShardingReport),
  /** The size of the database's data: in memory, or on disk with the trait `hasStorageFields`. */
  dataBytes: Type.Optional(Type.Number()),
  /** Set with the trait `hasStorageFields`, while the server responds. */
  storage: Type.Optional(
    Type.Object({
      walBytes: Type.Number(),
      /** The database's `disk`, which the data and the WAL share. */
      reservedBytes: Type.Number(),
      /** The free space of its file system. */
      freeBytes: Type.Number(),
      /** WAL that a replica has received, but not replayed. */
      unreplayedBytes: Type.Number(),
      /** The age of the oldest transaction or multixact ID that is not frozen. */
      transactionIdAge: Type.Number(),
      /** How many transactions have ended. */
      transactions: Type.Number(),
    }),
  ),
  /** The database's counters since process start, and current gauges. Absent if the engine reports none. */
  counts: Type.Optional(
    Type.Object({
      keys: Type.Number(),
      /** Memory that the database uses, in bytes, including overhead. */
      memory: Type.Number(),
      requests: Type.Number(),
      hits: Type.Number(),
      misses: Type.Number(),
      evicted: Type.Number(),
      expired: Type.Number(),
      /** The database's network traffic in bytes. */
      received: Type.Number(),
      sent: Type.Number(),
    }),
  ),
  requestsPerSecond: Type.Number(),
  connections: Type.Number(),
  /** How many connections the application may have. Absent if the engine does not report it. */
  connectionLimit: Type.Optional(Type.Number()),
  /** Set if the server no longer has the database that the application's URL names. */
  isDropped: Type.Optional(Type.Literal(true)),
  uptimeS: Type.Number(),
  replication: Type.Array(ReplicationLink, { maxItems: 64 }),
});
export type EngineReport = Readonly<Static<typeof CommonReport>>;

/** The fields that only an engine's own `EngineLogic` interprets. They are sent next to the common ones. */
const OWN_FIELDS = {
  redis: {
    /** Upper bound on a replication position that was lost in a restart. Absent if unknown. */
    atMost: Type.Optional(Text),
    /** Set if a restart lost the replication position, but no write followed the recorded `position`. */
    isAll: Type.Optional(Type.Literal(true)),
    /** Absent for data that an agent before version 0.4.0 has managed. */
    epoch: Type.Optional(DataEpoch),
    /** The position in its predecessor's stream at which a Redis primary's term began. */
    forkedAt: Type.Optional(Text),
    /** The oldest offset from which a Redis can serve a partial sync. Absent without a backlog. */
    backlogFrom: Type.Optional(Type.Number()),
    /** How many bytes Redis has stored after a recent replication offset. */
    stored: Type.Optional(Type.Object({ after: Type.Number(), bytes: Type.Number() })),
  },
  tarantool: {
    /** A counter that rises with each primary whose writes the database has. Absent if not reported. */
    turn: Type.Optional(Type.Number()),
  },
  postgres: {},
} satisfies Record<EngineKind, Readonly<Record<string, TOptional>>>;

/** A report with the fields of its engine. */
export type ReportOf<Kind extends EngineKind> = EngineReport &
  Readonly<Static<TObject<(typeof OWN_FIELDS)[Kind]>>>;

/** A report as agents exchange it. Its type hides the engines' own fields. */
const AnyReport = Type.Unsafe<EngineReport>(
  Type.Object(Object.assign({}, CommonReport.properties, ...Object.values(OWN_FIELDS))),
);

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
  /** What the set's election waits for, if that is the `error`. */
  awaits: Type.Optional(Text),
  /** The database's self-reported status. Null while it is unresponsive. */
  report: Nullable(AnyReport),
  /** Set while the replica asks for its turn to resync, or has it. See shared/databases/resync-turns.ts. */
  resync: Type.Optional(Type.Enum(["claimed", "running"])),
  /** The installed engine version, if it differs from the running one. */
  installed: Type.Optional(Text),
  /**
   * Set if the database runs as the agent's user but could be isolated. See
   * agent/databases/isolation-restarter.ts.
   */
  beside: Type.Optional(Type.Literal(true)),
  /** Copies of the database's data from before it was reinitialized, newest last. Absent if there are none. */
  copies: Type.Optional(Type.Array(RetainedDataCopy, { maxItems: 64 })),
  /** The last time that the database was resynced because its data was damaged, in epoch milliseconds. */
  repairedMs: Type.Optional(Type.Number()),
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
