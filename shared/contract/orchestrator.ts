import { Type, type Static } from "typebox";

// What the command line reads of the orchestrator's API (docs/api/orchestrator.md): the `data` of its answers. Logins into engines are no part of it.

/** The envelope of an answer. `message` is the error's name, or `ok`. */
export const Envelope = Type.Object({
  error: Type.Object({ message: Type.String(), details: Type.Optional(Type.String()) }),
  data: Type.Unknown(),
});

/** GET zone. */
export const ZoneList = Type.Array(Type.Object({ id: Type.Integer(), name: Type.String() }));
export type Zone = Static<typeof ZoneList>[number];

/** POST zone. */
export const NewZone = Type.Object({ id: Type.Integer(), name: Type.String() });

/** GET registry/nodes/new. */
export const DetectedNodes = Type.Array(
  Type.Object({ uuid: Type.String(), hostname: Type.String(), name: Type.String() }),
);

/** GET registry/node: by uuid. */
export const RegisteredNodes = Type.Record(
  Type.String(),
  Type.Object({
    hostname: Type.String(),
    name: Type.String(),
    uri: Type.String(),
    zone_id: Type.Integer(),
    cfg: Type.Record(Type.String(), Type.Unknown()),
    /** What to know of a database although it serves. */
    warning: Type.Optional(Type.String()),
  }),
);

/** GET zones/weights: distance from zone to zone, by their ids. */
export const ZoneWeights = Type.Record(Type.String(), Type.Record(Type.String(), Type.Number()));
export type ZoneWeights = Static<typeof ZoneWeights>;

/** POST zones/weights. */
export const Warned = Type.Object({ warnings: Type.Optional(Type.Array(Type.String())) });

/** POST replicaset. */
export const NewReplicaSet = Type.Object({ replicaset_uuid: Type.String() });

/** GET replicaset: by uuid, and in each the nodes by theirs. */
export const ReplicaSets = Type.Record(
  Type.String(),
  Type.Record(
    Type.String(),
    Type.Object({
      hostname: Type.String(),
      name: Type.String(),
      uri: Type.String(),
      master: Type.Boolean(),
      off: Type.Boolean(),
    }),
  ),
);

const NodeStatus = Type.Object({
  uuid: Type.String(),
  /** Null: it cannot be reached. */
  status: Type.Union([Type.String(), Type.Null()]),
  /** Requests per second. Null: not known. */
  total_rps: Type.Union([Type.Number(), Type.Null()]),
  /** Of a database: the version that it follows, and why that is not the newest. */
  applied_version: Type.Optional(Type.Union([Type.Integer(), Type.Null()])),
  error: Type.Optional(Type.Union([Type.String(), Type.Null()])),
  /** What to know although it serves. */
  warning: Type.Optional(Type.String()),
  /** Data that it had before it was made anew. */
  copies: Type.Optional(
    Type.Array(
      Type.Object({
        path: Type.String(),
        at_ms: Type.Number(),
        bytes: Type.Number(),
        reason: Type.String(),
      }),
    ),
  ),
});
export type NodeStatus = Static<typeof NodeStatus>;

/** Whether writes are answered before others have them, and what a failover would lose now. Null: nobody knows. */
export const SetPromise = Type.Object({
  wanted: Type.String(),
  holds: Type.String(),
  may_lose: Type.Union([Type.Number(), Type.Null()]),
  unit: Type.String(),
  /** Only writes that come to this port of a host are safe. Absent: all are. */
  port: Type.Optional(Type.Integer()),
});
export type SetPromise = Static<typeof SetPromise>;

/** Of a set's data. `late`: somebody has to look. */
export const SetBackup = Type.Object({
  newest_ms: Type.Union([Type.Number(), Type.Null()]),
  late: Type.Boolean(),
  error: Type.Union([Type.String(), Type.Null()]),
});
export type SetBackup = Static<typeof SetBackup>;

/** GET replicaset/status. A storage is the master of a replica set. */
export const ReplicaSetStatus = Type.Object({
  cluster: Type.Object({
    routers: Type.Array(NodeStatus),
    storages: Type.Array(
      Type.Intersect([
        NodeStatus,
        Type.Object({
          replicas: Type.Array(NodeStatus),
          /** What applications call the set. Absent: they have its uuid. */
          replicaset_name: Type.Optional(Type.String()),
          promise: Type.Optional(SetPromise),
          /** Absent: none are to be made. */
          backup: Type.Optional(SetBackup),
        }),
      ]),
    ),
  }),
});

/** GET version/diff. */
export const VersionDiff = Type.Object({
  /** The version that is applied; 0 before the first. */
  version: Type.Integer(),
  /** What the next one would change. */
  changes: Type.Array(
    Type.Object({
      what: Type.String(),
      id: Type.String(),
      op: Type.String(),
      fields: Type.Array(Type.String()),
    }),
  ),
  /** What is allowed and yet mostly a slip. */
  warnings: Type.Optional(Type.Array(Type.String())),
});
export type VersionDiff = Static<typeof VersionDiff>;

/** GET version, POST version, and POST version/{n}/rollback. */
export const VersionNumber = Type.Object({ version: Type.Integer() });
export type VersionNumber = Static<typeof VersionNumber>;

/** POST clean/*. The managed databases that the call has left as they are; absent: none. */
export const Spared = Type.Object({ unchanged_databases: Type.Optional(Type.Array(Type.String())) });
export type Spared = Static<typeof Spared>;

/** POST version/{n}/rollback. */
export const RolledBack = Type.Object({ ...VersionNumber.properties, ...Spared.properties });

/** GET version/{n}: a whole configuration, in the forms of the lists above. */
export const FrozenVersion = Type.Object({
  version: Type.Integer(),
  created_at_ms: Type.Number(),
  /** The version that it brought back. */
  restores: Type.Optional(Type.Integer()),
  zones: ZoneList,
  nodes: RegisteredNodes,
  replicasets: ReplicaSets,
  routers: Type.Array(Type.String()),
  bucket_count: Type.Union([Type.Integer(), Type.Null()]),
});
export type FrozenVersion = Static<typeof FrozenVersion>;

/** GET sharding/cfg: empty before sharding was asked for. Logins are part of the addresses. */
export const ShardingConfig = Type.Object({
  bucket_count: Type.Optional(Type.Integer()),
  sharding: Type.Optional(
    Type.Record(
      Type.String(),
      Type.Object({
        replicas: Type.Record(
          Type.String(),
          Type.Object({
            name: Type.String(),
            master: Type.Optional(Type.Boolean()),
            zone: Type.Optional(Type.String()),
          }),
        ),
      }),
    ),
  ),
});

export type ShardingConfig = Static<typeof ShardingConfig>;

/** Weights as people write them down: zones by id or name, numbers as texts, nothing as null. */
export const SavedWeights = Type.Record(
  Type.String(),
  Type.Union([
    Type.Record(Type.String(), Type.Union([Type.Number(), Type.String(), Type.Null()])),
    Type.Null(),
  ]),
);
