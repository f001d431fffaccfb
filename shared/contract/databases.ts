import { Type } from "typebox";

import { REPLICA_SET_NODES_MAX, SET_NAME } from "#shared/registry/limits.ts";

/** What is answered to an order that takes its time: see GET jobs/{id}. */
export const StartedJob = Type.Object({ job: Type.Integer() });

const Nullable = <T extends Type.TSchema>(schema: T) => Type.Union([schema, Type.Null()]);

/** Sets that need somebody to look: the last backup is too old, there is none, or making one fails. */
const LateSets = Type.Array(
  Type.Object({
    replicaset: Type.String(),
    /** What applications call it. Absent: it has no name. */
    name: Type.Optional(Type.String()),
    /** Names of its nodes. Absent in what earlier versions answer. */
    nodes: Type.Optional(Type.Array(Type.String())),
    newest_ms: Nullable(Type.Number()),
    error: Nullable(Type.String()),
  }),
);
export type LateSet = Type.Static<typeof LateSets>[number];

/** GET databases: all that hosts declare, in the order of their hosts. */
export const DatabaseList = Type.Object({
  databases: Type.Array(
    Type.Object({
      uuid: Type.String(),
      name: Type.String(),
      host: Type.String(),
      engine: Type.String(),
      /** Null: in none. */
      replicaset: Nullable(Type.String()),
      /** What applications call that. Null: it has no name, or an earlier version answers. */
      called: Type.Optional(Nullable(Type.String())),
      /** The next ones are null while it does not answer. */
      version: Nullable(Type.String()),
      takes_writes: Nullable(Type.Boolean()),
      data_bytes: Nullable(Type.Number()),
      /** Why it does not do what it is to. */
      error: Nullable(Type.String()),
      /** What to know although it serves. */
      warning: Nullable(Type.String()),
    }),
  ),
  late: LateSets,
});
export type DatabaseList = Type.Static<typeof DatabaseList>;

/** GET databases/backups: the newest first. */
export const BackupList = Type.Object({
  backups: Type.Array(
    Type.Object({
      id: Type.String(),
      replicaset: Type.String(),
      /** What applications call that. Null: it has no name, or is gone. */
      called: Type.Optional(Nullable(Type.String())),
      engine: Type.String(),
      engine_version: Type.String(),
      /** Where it was taken. */
      node: Type.String(),
      host: Type.String(),
      at_ms: Type.Integer(),
      position: Type.String(),
      bytes: Type.Integer(),
      sha256: Type.String(),
      checked: Type.String(),
      /** A host that can reach it. */
      found_at: Type.String(),
    }),
  ),
  late: LateSets,
  /** Hosts that have not told of their backups: what only they can reach is missing above. Absent: the agent is too old to say. */
  not_reached: Type.Optional(Type.Array(Type.String())),
});
export type BackupList = Type.Static<typeof BackupList>;

/** POST databases: a replica set, whose databases the cluster puts on hosts. */
export const NewDatabase = Type.Object({
  /** What its applications call it. */
  name: Type.String({ pattern: SET_NAME }),
  engine: Type.Optional(Type.String({ minLength: 1, maxLength: 64 })),
  /** On as many hosts; 3, or as many as there are. */
  copies: Type.Optional(Type.Integer({ minimum: 1, maximum: REPLICA_SET_NODES_MAX })),
  /** Of the data. MiB. */
  memory_mb: Type.Optional(Type.Integer({ minimum: 1, maximum: 2 ** 32 })),
  promise: Type.Optional(Type.Enum(["fast", "safe"])),
  /** On which every host leads to it; one that is free when left out. */
  port: Type.Optional(Type.Integer({ minimum: 1024, maximum: 65_535 })),
  /** The id of a backup whose data it gets, or the name of a database whose newest one is meant. */
  from: Type.Optional(Type.String({ minLength: 1, maxLength: 512 })),
});

/** POST databases/sets/{name}/scale. */
export const ScaleRequest = Type.Object({
  copies: Type.Integer({ minimum: 1, maximum: REPLICA_SET_NODES_MAX }),
});

/** POST databases/sets/{name}/switch. */
export const SwitchRequest = Type.Union([
  Type.Null(),
  Type.Object({
    /** The name of a host that has a copy; whichever is best when left out. */
    to: Type.Optional(Type.String({ minLength: 1, maxLength: 512 })),
    /** Where nobody takes the writes: that one goes on with what it has, and what it lacks is lost. */
    force: Type.Optional(Type.Literal(true)),
  }),
]);

/** POST databases/sets/{name}/upgrade. */
export const UpgradeRequest = Type.Union([
  Type.Null(),
  Type.Object({
    /** Copies are restarted, too, that run the newest program already. */
    restart: Type.Optional(Type.Literal(true)),
  }),
]);

/** PATCH databases/sets/{name}: what is absent stays as it is. */
export const DatabaseChange = Type.Object({
  /** What its applications call it from now on. */
  name: Type.Optional(Type.String({ pattern: SET_NAME })),
  promise: Type.Optional(Type.Enum(["fast", "safe"])),
  copies: Type.Optional(Type.Integer({ minimum: 1, maximum: REPLICA_SET_NODES_MAX })),
  /** On which every host leads to it. */
  port: Type.Optional(Type.Integer({ minimum: 1024, maximum: 65_535 })),
  /** On which every host leads to a copy that only reads; null: none. */
  read_port: Type.Optional(Nullable(Type.Integer({ minimum: 1024, maximum: 65_535 }))),
  /** Of the data of each copy. MiB; null: what the engine takes. */
  memory_mb: Type.Optional(Nullable(Type.Integer({ minimum: 1, maximum: 2 ** 32 }))),
  /** Of its engine, by their names; null: the engine's default again. */
  options: Type.Optional(Type.Record(Type.String({ minLength: 1, maxLength: 256 }), Type.Unknown())),
  /** Its applications get in with another one, which GET tells. */
  new_password: Type.Optional(Type.Literal(true)),
});

/** GET databases/sets/{name}: how it is, and how applications reach it. */
export const DatabaseAccess = Type.Object({
  name: Type.String(),
  replicaset: Type.String(),
  /** Null: no host declares it. */
  engine: Nullable(Type.String()),
  /** The one that takes writes first. */
  nodes: Type.Array(
    Type.Object({
      uuid: Type.String(),
      host: Type.String(),
      address: Type.String(),
      takes_writes: Type.Boolean(),
      /** `waits`: it answers, but follows nobody now; `silent`: it does not answer. */
      state: Type.Enum(["writes", "follows", "waits", "off", "silent"]),
      /** What it lacks of the data of whoever takes the writes: in `unit`, and in seconds as its engine tells. Null: nobody knows. */
      lag: Nullable(Type.Number()),
      lag_s: Nullable(Type.Number()),
      data_bytes: Nullable(Type.Number()),
      version: Nullable(Type.String()),
      /** The version that is installed on its host, where that is another one. */
      installed: Nullable(Type.String()),
      /** Why it does not do what it is to, and what to know although it serves. */
      error: Nullable(Type.String()),
      warning: Nullable(Type.String()),
    }),
  ),
  promise: Type.Enum(["fast", "safe"]),
  /** As many are kept, on whatever hosts there are. Null: its operator looks after that. */
  copies: Nullable(Type.Integer()),
  /** What `lag` and `at_risk` count. */
  unit: Nullable(Type.Enum(["bytes", "changes"])),
  /** What would be lost now with the host that takes the writes. Null: all since the last backup, or nobody knows. */
  at_risk: Nullable(Type.Number()),
  /** Null: none are made, or nobody tells. */
  backup: Nullable(
    Type.Object({ newest_ms: Nullable(Type.Number()), error: Nullable(Type.String()), late: Type.Boolean() }),
  ),
  /** On which every host leads to it, whichever takes the writes. Null: none. */
  port: Nullable(Type.Integer()),
  /** On which every host leads to a copy that only reads. Null: none. */
  read_port: Nullable(Type.Integer()),
  /** Hosts that do not have `port`. */
  closed: Type.Array(Type.Object({ host: Type.String(), reason: Type.String() })),
  user: Nullable(Type.String()),
  /** Null: there is none, or it is shown to administrators only. */
  password: Nullable(Type.String()),
  /** For clients of its engine. Each is good by itself. */
  urls: Type.Array(Type.String()),
  /** Where clients of Redis may ask who takes writes. */
  sentinels: Type.Array(Type.String()),
});
export type DatabaseAccess = Type.Static<typeof DatabaseAccess>;

/** POST databases/{node}/renew. */
export const RenewRequest = Type.Union([
  Type.Null(),
  Type.Object({
    /** Whether the data that it has is kept beside. */
    keep_copy: Type.Optional(Type.Boolean()),
  }),
]);

/** POST databases/{node}/restore. */
export const RestoreRequest = Type.Object({
  /** Its id in GET databases/backups. */
  backup: Type.String({ minLength: 1, maxLength: 512 }),
});
