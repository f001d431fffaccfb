import { Type, type Static } from "typebox";
import { Nullable } from "#shared/model/nullable.ts";
import { ShardingStatus } from "#shared/model/sharding-status.ts";

// What the CLI reads of orchestrator API responses (docs/reference/api/orchestrator.md): `data`, without logins.

/** Envelope of orchestrator API responses. `message` is the error name, or `ok`. */
export const Envelope = Type.Object({
  error: Type.Object({ message: Type.String(), details: Type.Optional(Type.String()) }),
  data: Type.Unknown(),
});

export const ZoneList = Type.Array(Type.Object({ id: Type.Integer(), name: Type.String() }));
export type Zone = Static<typeof ZoneList>[number];

export const NewZone = Type.Object({ id: Type.Integer(), name: Type.String() });

/** GET registry/nodes/new: database nodes that are detected but not yet registered. */
export const DetectedNodes = Type.Array(
  Type.Object({ uuid: Type.String(), hostname: Type.String(), name: Type.String() }),
);

/** GET registry/node: the registered database nodes, keyed by UUID. */
export const RegisteredNodes = Type.Record(
  Type.String(),
  Type.Object({
    hostname: Type.String(),
    name: Type.String(),
    uri: Type.String(),
    zone_id: Type.Integer(),
    cfg: Type.Record(Type.String(), Type.Unknown()),
    /** A problem that does not stop the database from serving. */
    warning: Type.Optional(Type.String()),
  }),
);

/** GET zones/weights: distance from zone to zone, by their ids. */
export const ZoneWeights = Type.Record(Type.String(), Type.Record(Type.String(), Type.Number()));
export type ZoneWeights = Static<typeof ZoneWeights>;

/** Response to POST zones/weights, which sets the distances between zones and may return warnings. */
export const WarningsResponse = Type.Object({ warnings: Type.Optional(Type.Array(Type.String())) });

export const NewReplicaSet = Type.Object({ replicaset_uuid: Type.String() });

/** GET replicaset: the members of all replica sets, keyed by replica set UUID, then by node UUID. */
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
  /** The database node's status; null if it is unreachable. */
  status: Nullable(Type.String()),
  /** The database node's requests per second; null if unknown. */
  total_rps: Nullable(Type.Number()),
  /** The configuration version that a database has applied; `error` explains why it is not the latest. */
  applied_version: Type.Optional(Nullable(Type.Integer())),
  error: Type.Optional(Nullable(Type.String())),
  /** A problem that does not stop the node from serving. */
  warning: Type.Optional(Type.String()),
  /** Copies of the node's data retained from before it was reinitialized. */
  copies: Type.Optional(
    Type.Array(
      Type.Object({ path: Type.String(), at_ms: Type.Number(), bytes: Type.Number(), reason: Type.String() }),
    ),
  ),
});
export type NodeStatus = Static<typeof NodeStatus>;

/** Requested and effective durability mode, and how much a failover would lose now (null if unknown). */
export const DurabilityStatus = Type.Object({
  wanted: Type.String(),
  holds: Type.String(),
  may_lose: Nullable(Type.Number()),
  unit: Type.String(),
  /** If set, the `safe` guarantee covers only writes through this proxy port. */
  port: Type.Optional(Type.Integer()),
});
export type DurabilityStatus = Static<typeof DurabilityStatus>;

/** Backup status of a replica set. `late` means that it needs an operator's attention. */
export const SetBackup = Type.Object({
  newest_ms: Nullable(Type.Number()),
  late: Type.Boolean(),
  error: Nullable(Type.String()),
});
export type SetBackup = Static<typeof SetBackup>;

/** GET replicaset/status. Each entry in `storages` is the primary of a replica set. */
export const ReplicaSetStatus = Type.Object({
  cluster: Type.Object({
    routers: Type.Array(NodeStatus),
    storages: Type.Array(
      Type.Intersect([
        NodeStatus,
        Type.Object({
          replicas: Type.Array(NodeStatus),
          /** The replica set's name. If absent, applications use its UUID. */
          replicaset_name: Type.Optional(Type.String()),
          promise: Type.Optional(DurabilityStatus),
          /** The replica set's backup status; absent if backups are disabled. */
          backup: Type.Optional(SetBackup),
        }),
      ]),
    ),
  }),
});

/** GET version/diff: how the staged database configuration differs from the applied one. */
export const VersionDiff = Type.Object({
  /** The applied configuration version; 0 before the first. */
  version: Type.Integer(),
  /** Changes that the next configuration version would apply. */
  changes: Type.Array(
    Type.Object({
      what: Type.String(),
      id: Type.String(),
      op: Type.String(),
      fields: Type.Array(Type.String()),
    }),
  ),
  /** Warnings about configuration that is valid but probably a mistake. */
  warnings: Type.Optional(Type.Array(Type.String())),
});
export type VersionDiff = Static<typeof VersionDiff>;

/** The configuration version number returned by GET version, POST version and POST version/{n}/rollback. */
export const VersionNumber = Type.Object({ version: Type.Integer() });
export type VersionNumber = Static<typeof VersionNumber>;

/** POST clean/*: the managed databases that the call left unchanged; absent if there are none. */
export const UnchangedDatabases = Type.Object({
  unchanged_databases: Type.Optional(Type.Array(Type.String())),
});
export type UnchangedDatabases = Static<typeof UnchangedDatabases>;

export const RollbackResponse = Type.Object({
  ...VersionNumber.properties,
  ...UnchangedDatabases.properties,
});

/** GET version/{n}: a complete configuration, in the formats of the list endpoints. */
export const ConfigurationVersion = Type.Object({
  version: Type.Integer(),
  created_at_ms: Type.Number(),
  /** For a rollback, the configuration version that was restored. */
  restores: Type.Optional(Type.Integer()),
  zones: ZoneList,
  nodes: RegisteredNodes,
  replicasets: ReplicaSets,
  routers: Type.Array(Type.String()),
  bucket_count: Nullable(Type.Integer()),
});
export type ConfigurationVersion = Static<typeof ConfigurationVersion>;

/** GET sharding/cfg: empty until sharding is enabled. The addresses include logins. */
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

/** GET sharding/status. */
export const ShardingStatusResponse = Type.Object({ sharding: Nullable(ShardingStatus) });

/** Hand-written zone weights: zones by ID or name; values may be numeric strings or null. */
export const SavedWeights = Type.Record(
  Type.String(),
  Type.Union([
    Type.Record(Type.String(), Type.Union([Type.Number(), Type.String(), Type.Null()])),
    Type.Null(),
  ]),
);
