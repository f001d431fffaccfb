import { Type } from "typebox";

import { StateFile, type StateStorage } from "#agent/databases/engines/state-file.ts";
import { Epochs } from "./replication-epochs.ts";
import { TlsIdentity } from "#agent/databases/engines/tls-identity.ts";

/** State that the agent persists for a Redis database because Redis cannot report it. */
type State = Type.Static<typeof State>;
const State = Type.Object({
  version: Type.Literal(1),
  /** Whether the agent has ever configured this Redis successfully. */
  configured: Type.Boolean(),
  /** Whether the database is standalone, in no replica set. */
  alone: Type.Boolean(),
  /** The user that replicas log in as; null if the application uses the same user. */
  replicationUser: Type.Union([Type.String(), Type.Null()]),
  /** Users blocked from replicating after a restart until the agent admits them, with their previous ACL rules. */
  barred: Type.Record(Type.String(), Type.Array(Type.String())),
  /** Users blocked from running scripts while Redis is fenced, with their previous ACL rules. */
  silenced: Type.Record(Type.String(), Type.Array(Type.String())),
  /** The password of the agent's Redis user, and of the default user if the agent has restricted it. */
  password: Type.Union([Type.String(), Type.Null()]),
  /** The Redis user that the agent logs in as. Null means the default user. */
  ownUser: Type.Union([Type.String(), Type.Null()]),
  /** Whether Redis's default user was created with a password, kept unless the operator disables protected mode. */
  isClosed: Type.Boolean(),
  /** The `run_id` of the Redis process last verified to be this database. */
  ownRunId: Type.Union([Type.String(), Type.Null()]),
  /** The ACL users that the agent created. */
  users: Type.Array(Type.String()),
  /** The original values of the Redis options that the node's `cfg` overrides. */
  former: Type.Record(Type.String(), Type.String()),
  /** The `run_id` of the Redis that last started an append-only file; null once the file is complete. */
  firstAppending: Type.Union([Type.String(), Type.Null()]),
  /** The value of `min-replicas-to-write` while the database is not fenced. */
  replicasNeeded: Type.String(),
  /** The value of `min-replicas-max-lag` while writes are not held. Never zero. */
  replicaLag: Type.String(),
  /** Whether clients may still be connected from when this database was the primary. */
  hasWriters: Type.Boolean(),
  /** Whether clients of unmanaged Redis users were disconnected since `safe` durability mode was enabled. */
  sentToPort: Type.Boolean(),
  /** The database's current or most recent replica set. */
  set: Type.Union([Type.String(), Type.Null()]),
  /** Whether the database has accepted writes since it was last a replica. */
  hasWritten: Type.Boolean(),
  /** The position and `run_id` at the last fencing; later offsets hold no client writes. Null if not fenced. */
  sealedAt: Type.Union([Type.Object({ position: Type.String(), runId: Type.String() }), Type.Null()]),
  /** The lease's term and the `run_id` at promotion. Null if the database has been fenced since. */
  promotion: Type.Union([Type.Object({ term: Type.Number(), runId: Type.String() }), Type.Null()]),
  epochs: Epochs,
  /** A lower bound of the data's position in the stream of the external Redis that the database follows. */
  sourcePosition: Type.Union([Type.String(), Type.Null()]),
  /** The full syncs attempted from that Redis since the link to it was last stable. */
  sourceSyncs: Type.Number(),
  /** Options for Redis's command line, which it reads only at startup. */
  startOptions: Type.Record(Type.String(), Type.String()),
  /** Null if Redis has never used the cluster's TLS. */
  tlsIdentity: Type.Union([TlsIdentity, Type.Null()]),
  /** Whether Redis's port uses the cluster's TLS. During a switch it is false, until a plaintext connection fails. */
  usesTls: Type.Boolean(),
  isSwitchingTls: Type.Boolean(),
});

const DEFAULTS: State = {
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
  replicaLag: "10",
  hasWriters: true,
  sentToPort: false,
  set: null,
  hasWritten: false,
  sealedAt: null,
  promotion: null,
  epochs: { known: [] },
  sourcePosition: null,
  sourceSyncs: 0,
  startOptions: {},
  tlsIdentity: null,
  usesTls: false,
  isSwitchingTls: false,
};

export type RedisStateFile = StateFile<typeof State>;

export function redisStateFile(path: string, storage?: StateStorage): RedisStateFile {
  return new StateFile(path, { schema: State, defaults: DEFAULTS }, storage);
}
