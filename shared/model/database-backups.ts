import { EngineKind } from "./engine-kinds.ts";
import { Type, type Static } from "typebox";
import { EngineRelease } from "./engine-status.ts";
import { Nullable } from "./nullable.ts";
import { StoredBackup } from "./stored-backups.ts";
import { LogSpan, LogStart } from "./log-archive.ts";

const Text = Type.String({ maxLength: 4096 });
const Limit = Nullable(Type.Number());

/** A replica set's configuration at backup time, without logins. Null fields were not set. */
const BackupSettings = Type.Object({
  name: Nullable(Text),
  promise: Type.Enum(["fast", "safe"]),
  /** Set if the registry stored `fast` as a choice. Never set before 0.7.0. */
  isFastByChoice: Type.Optional(Type.Literal(true)),
  copies: Type.Integer({ minimum: 1 }),
  /** See `growsTo` of `ReplicaSet`. */
  growsTo: Type.Optional(Type.Integer({ minimum: 1 })),
  /** The backed-up database's memory limit, in bytes. */
  memory: Limit,
  port: Limit,
  isPortPrivate: Type.Optional(Type.Literal(true)),
  /** Set if the port is known to be published by choice. Never set before 0.7.0. */
  isPortPublished: Type.Optional(Type.Literal(true)),
  readPort: Limit,
  tls: Type.Optional(Type.Enum(["optional", "required"])),
  /** Engine options that all replicas had in common, except the memory limit. */
  options: Type.Record(Type.String(), Type.Unknown()),
  /** Names of the engine options left out of the backup, whose values are secret or specific to a host. */
  omitted: Type.Array(Type.String()),
});
export type BackupSettings = Readonly<Static<typeof BackupSettings>>;

/** Manifest of a point-in-time backup of a replica set, stored next to its files. */
export const DatabaseBackup = Type.Object({
  ...StoredBackup.properties,
  /** Uuid of the backed-up replica set, and name of the node that the backup was taken from. */
  replicaset: Text,
  node: Text,
  engine: EngineKind,
  engineVersion: Text,
  /** Distinguishes Redis from Valkey. Absent for Tarantool, and in backups from before 0.5. */
  product: EngineRelease.properties.product,
  /** Engine-specific replication position of the backed-up data. */
  position: Text,
  /** Approximate memory that the backup's data uses when loaded. */
  memoryBytes: Type.Number(),
  /** How the backup was verified: `opened` by an engine, or only `read` record by record for lack of memory. */
  checked: Type.Enum(["opened", "read"]),
  /** The replica set's settings. Absent in backups from before 0.4; those versions ignore the field. */
  settings: Type.Optional(BackupSettings),
  /** Set for an engine without the trait `hasDumps`. */
  log: Type.Optional(LogStart),
  /** Set by a listing, and never stored, if batches of the log follow the backup. */
  span: Type.Optional(LogSpan),
});
export type DatabaseBackup = Readonly<Static<typeof DatabaseBackup>>;
