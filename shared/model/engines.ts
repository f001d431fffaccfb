import { Type, type Static } from "typebox";

/** How far a database's data goes. Only its engine can read it; it travels between hosts as a text. */
export type Position = string;

const Text = Type.String({ maxLength: 4096 });
const OrNull = <S extends Parameters<typeof Type.Union>[0][number]>(schema: S) =>
  Type.Union([schema, Type.Null()]);

/** How the connection to another database of the set is. */
const ReplicationLink = Type.Object({
  uuid: OrNull(Text),
  address: OrNull(Text),
  /** The engine's own word: `follow`, `disconnected`, `online`, … */
  state: Text,
  /** How far it is behind. Null when the engine does not tell. Seconds. */
  lagS: OrNull(Type.Number()),
  /** The engine's words, when something is wrong. */
  error: OrNull(Text),
});
export type ReplicationLink = Readonly<Static<typeof ReplicationLink>>;

/** Whether writes come over it as they are made. One that still brings the first data has no error, and no lag either. */
export function isStreaming(link: ReplicationLink | undefined): link is ReplicationLink & { lagS: number } {
  return link?.error === null && link.lagS !== null;
}

/** The last restore of a replica set that data goes back to: see Master in the registry. */
export const Generation = Type.Object({ replicaset: Text, index: Type.Integer({ minimum: 0 }) });
export type Generation = Readonly<Static<typeof Generation>>;

/** What a database says of itself. */
const EngineReport = Type.Object({
  uuid: OrNull(Text),
  version: Text,
  /** False until it was configured for the first time. */
  configured: Type.Boolean(),
  takesWrites: Type.Boolean(),
  position: Text,
  /** Ids of the history of its data: whoever shares one has data in common with it. Absent: it has no data that anybody could miss. None: it has not loaded its data yet. */
  history: Type.Optional(Type.Array(Text, { maxItems: 4 })),
  /** Since it restarted, it cannot tell its position itself: this is what its agent had noted, and its data goes at least that far. */
  restored: Type.Optional(Type.Literal(true)),
  /**
   * With `restored`: until when its data is complete, by its host's clock. With a journal on the disk that is when its agent noted the position
   * last, without one when the data was saved last. Milliseconds since 1970.
   */
  dataAt: Type.Optional(Type.Number()),
  /** With `restored`: its data goes no further than that. Absent: nobody knows. */
  atMost: Type.Optional(Text),
  /** With `restored`: it has got no write after its position. */
  isAll: Type.Optional(Type.Literal(true)),
  /** It knows its position, and has got nothing since it restarted: it may have had more, which was not on its disk yet. */
  reloaded: Type.Optional(Type.Literal(true)),
  /** Grows with each master whose writes its data has. Absent: its engine does not tell. */
  turn: Type.Optional(Type.Number()),
  /** It has writes that its master lacks, or cannot take those of its master: it follows nobody. */
  diverged: Type.Optional(Type.Literal(true)),
  /** It can take no writes before another one has: it ended while some waited for replicas. */
  stuck: Type.Optional(Type.Literal(true)),
  /** Absent: its data has never been that of a backup. */
  generation: Type.Optional(Generation),
  /** Why it refuses writes although it may take them: its memory is full, or its disk. */
  refuses: Type.Optional(Text),
  /** What its operator should know although it serves: what it cannot do, and why. */
  warning: Type.Optional(Text),
  /** It speaks TLS where it is reached. */
  tls: Type.Optional(Type.Literal(true)),
  /** Redis users that may write although muster does not manage them. Absent: none. */
  otherWriters: Type.Optional(Type.Array(Type.String())),
  /** It answers a write only once enough replicas have it. */
  promise: Type.Optional(Type.Literal("safe")),
  /** Its host has agreed that the master of its set goes on for now, without a majority. */
  agreed: Type.Optional(Type.Literal(true)),
  /** How much memory its data takes. */
  dataBytes: Type.Optional(Type.Number()),
  /** What its process has counted since its start, and holds now. Absent: its engine does not tell. */
  counts: Type.Optional(
    Type.Object({
      keys: Type.Number(),
      /** Bytes, with all that it needs beside its data. */
      memory: Type.Number(),
      requests: Type.Number(),
      /** Reads of keys that were there, and of others. */
      hits: Type.Number(),
      misses: Type.Number(),
      evicted: Type.Number(),
      expired: Type.Number(),
      /** Bytes. */
      received: Type.Number(),
      sent: Type.Number(),
    }),
  ),
  requestsPerSecond: Type.Number(),
  connections: Type.Number(),
  uptimeS: Type.Number(),
  /** To the databases that it replicates from or to. */
  replication: Type.Array(ReplicationLink, { maxItems: 64 }),
});
export type EngineReport = Readonly<Static<typeof EngineReport>>;

/** Data that a database had before it was made anew. */
const EngineCopy = Type.Object({
  name: Text,
  /** The folder on its host. */
  path: Text,
  atMs: Type.Number(),
  bytes: Type.Number(),
  /** Why the database gave it up. */
  reason: Text,
});
export type EngineCopy = Readonly<Static<typeof EngineCopy>>;

/** What an agent says of a database on its host. */
export const EngineStatus = Type.Object({
  /** That of the node. */
  uuid: Text,
  /** The configuration version that it follows; null: none yet, or it is not registered. */
  applied: OrNull(Type.Integer({ minimum: 0 })),
  /** Why it does not follow the newest one. */
  error: OrNull(Text),
  /** Null while it does not answer. */
  report: OrNull(EngineReport),
  /** The version that it would start with now, where that is another one than it runs. */
  installed: Type.Optional(Text),
  /** Its process is the agent's user, though it could be another one: see agent/databases/moving.ts. */
  beside: Type.Optional(Type.Literal(true)),
  /** The newest last; absent: there are none. */
  copies: Type.Optional(Type.Array(EngineCopy, { maxItems: 64 })),
  /** Of the data of its replica set. Absent: it needs none. */
  backup: Type.Optional(
    Type.Object({
      /** When the newest one was made that is known of, and the newest one that this host itself can reach. Milliseconds since the epoch. */
      newestMs: OrNull(Type.Number()),
      ownMs: OrNull(Type.Number()),
      isLate: Type.Boolean(),
      /** Why there is no newer one, and since when that is known. Milliseconds since the epoch. */
      error: OrNull(Text),
      failedMs: Type.Optional(Type.Number()),
    }),
  ),
});
export type EngineStatus = Readonly<Static<typeof EngineStatus>>;
