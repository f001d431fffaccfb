import { Type } from "typebox";

import { MemoryFile } from "#agent/databases/engines/memory-file.ts";

/** What the agent must know of a database and Redis cannot tell. */
type Memory = Type.Static<typeof Memory>;
const Memory = Type.Object({
  version: Type.Literal(1),
  /** Whether `configure` has ever succeeded. */
  configured: Type.Boolean(),
  /** Whether it is in no replica set. */
  alone: Type.Boolean(),
  /** As whom replicas log in; null when the application does so by the same name. */
  replicationUser: Type.Union([Type.String(), Type.Null()]),
  /** Who gets no copy of the data after a restart until the agent says so, with what their rules said of that before. */
  barred: Type.Record(Type.String(), Type.Array(Type.String())),
  /** The same of those who may run no scripts while it is sealed. */
  silenced: Type.Record(Type.String(), Type.Array(Type.String())),
  /** Of Redis's default user, when the agent has closed it to all others. Also of `ownUser`. */
  password: Type.Union([Type.String(), Type.Null()]),
  /** As whom the agent logs in with it. Null: as that user. */
  ownUser: Type.Union([Type.String(), Type.Null()]),
  /** The default user began with a password, and keeps it unless the operator turns protected mode off. */
  isClosed: Type.Boolean(),
  /** The `run_id` of the Redis that the agent has last found to be this database. */
  ownRunId: Type.Union([Type.String(), Type.Null()]),
  /** The users that the agent has made. */
  users: Type.Array(Type.String()),
  /** The values that options had before `cfg` named them. */
  former: Type.Record(Type.String(), Type.String()),
  /** The `run_id` of the Redis that was told last to begin an append-only file; null when that has all data. */
  firstAppending: Type.Union([Type.String(), Type.Null()]),
  /** How many replicas a write needs while the database is not sealed. */
  replicasNeeded: Type.String(),
  /** Whether clients may still be connected from when it took writes. */
  hasWriters: Type.Boolean(),
  /** Whether clients of unmanaged users were disconnected since the database became `safe`. */
  sentToPort: Type.Boolean(),
  /** The replica set that it replicates in, or did last. */
  set: Type.Union([Type.String(), Type.Null()]),
  /** Whether it has taken writes since it last followed another database. */
  hasWritten: Type.Boolean(),
  /** How far its data went when it was sealed last, and the `run_id` of Redis at that time: what came later was written by nobody. Null: it is not. */
  sealedAt: Type.Union([Type.Object({ position: Type.String(), runId: Type.String() }), Type.Null()]),
  /** The mastership that it has a lease for, and the `run_id` of Redis at that time; null when it was sealed since. */
  promotion: Type.Union([Type.Object({ term: Type.Number(), runId: Type.String() }), Type.Null()]),
});

const NOTHING: Memory = {
  version: 1,
  configured: false,
  alone: false,
  replicationUser: null,
  barred: {},
  silenced: {},
  password: null,
  ownUser: null,
  isClosed: false,
  ownRunId: null,
  users: [],
  former: {},
  firstAppending: null,
  replicasNeeded: "0",
  hasWriters: true,
  sentToPort: false,
  set: null,
  hasWritten: false,
  sealedAt: null,
  promotion: null,
};

export type RedisMemory = MemoryFile<typeof Memory>;

export function redisMemory(path: string): RedisMemory {
  return new MemoryFile(path, { schema: Memory, nothing: NOTHING });
}
