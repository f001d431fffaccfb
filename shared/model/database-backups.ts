import { EngineKind } from "./engine-kinds.ts";
import { Type, type Static } from "typebox";
import { Nullable } from "./nullable.ts";

const Text = Type.String({ maxLength: 4096 });
const Bytes = Type.Integer({ minimum: 0 });

/** A backup id, which is also used as a directory name. */
const BackupId = Type.String({ pattern: "^[A-Za-z0-9][A-Za-z0-9._-]{0,400}$" });

const Limit = Nullable(Type.Number());

/** A replica set's configuration at backup time, without logins. Null fields were not set. */
const BackupSettings = Type.Object({
  name: Nullable(Text),
  promise: Type.Enum(["fast", "safe"]),
  copies: Type.Integer({ minimum: 1 }),
  /** The backed-up database's memory limit, in bytes. */
  memory: Limit,
  port: Limit,
  readPort: Limit,
  tls: Type.Optional(Type.Enum(["optional", "required"])),
  /** Engine options that all replicas had in common, except the memory limit. */
  options: Type.Record(Type.String(), Type.Unknown()),
  /** Names of the engine options left out of the backup, whose values are secret or specific to a host. */
  omitted: Type.Array(Type.String()),
});
export type BackupSettings = Readonly<Static<typeof BackupSettings>>;

/** The format of a backup whose files are encrypted. Versions before 0.4 neither list nor restore it. */
export const ENCRYPTED_VERSION = 2;

/** Manifest of a point-in-time backup of a replica set, stored next to its files. */
export const DatabaseBackup = Type.Object({
  version: Type.Enum([1, ENCRYPTED_VERSION]),
  id: BackupId,
  /** Uuid of the backed-up replica set, and name and host of the node that the backup was taken from. */
  replicaset: Text,
  node: Text,
  host: Text,
  engine: EngineKind,
  engineVersion: Text,
  /** Backup time in milliseconds since the epoch. */
  at: Type.Integer(),
  /** Engine-specific replication position of the backed-up data. */
  position: Text,
  bytes: Bytes,
  /** Checksum over the names, sizes and checksums of all the backup's files. */
  sha256: Text,
  /** Approximate memory that the backup's data uses when loaded. */
  memoryBytes: Type.Number(),
  files: Type.Array(
    Type.Object({
      name: Type.String({ pattern: "^(?!/)(?!.*(?:^|/)\\.\\.(?:/|$))", maxLength: 1024 }),
      bytes: Bytes,
      sha256: Type.String(),
    }),
    { maxItems: 100_000 },
  ),
  /** How the backup was verified: `opened` by an engine, or only `read` record by record for lack of memory. */
  checked: Type.Enum(["opened", "read"]),
  /** The job that requested the backup, or null for a scheduled one. */
  job: Nullable(Type.Integer()),
  /** The replica set's settings. Absent in backups from before 0.4; those versions ignore the field. */
  settings: Type.Optional(BackupSettings),
});
export type DatabaseBackup = Readonly<Static<typeof DatabaseBackup>>;
