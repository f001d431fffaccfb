import { Type, type Static } from "typebox";

import { BackupInterval } from "#shared/model/instance-backups.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { VolumeName } from "#shared/model/volume-mounts.ts";
import { Replica } from "./replica.ts";
import { Count, Id, Timestamp } from "./shared-field-schemas.ts";

/**
 * A file system for containers, with up to two synchronous copies. It has either a name, and outlives its users, or it
 * is an instance's own, and its record follows that instance's disk.
 */
export const Volume = Type.Object({
  id: Id,
  /** Unique, ignoring case. */
  name: Type.Optional(VolumeName),
  of: Type.Optional(Type.Object({ instance: Id, disk: Id })),
  /** In MiB. */
  size: Count,
  /** Whether its owner raises the size as it fills. */
  grows: Type.Boolean(),
  /** How many copies it should have. */
  replicas: Type.Enum([1, 2]),
  /** The owner: the only host that may write to it, and the host of all its users. */
  host: Id,
  /** The host to which the owner is about to hand it over. */
  next: Nullable(Id),
  /** Log index at which it got its owner. */
  term: Count,
  /** Whether its file system was created. If so, a missing copy counts as lost, and is not created again. */
  made: Type.Boolean(),
  replica: Type.Optional(Replica),
  /** Hours between a named volume's scheduled backups, or 0 if it needs none. Daily if absent. */
  backupIntervalH: Type.Optional(BackupInterval),
  /** Set from the loss of a named volume's copies until its restore. Nothing can mount it meanwhile. */
  awaitsBackup: Type.Optional(Type.Literal(true)),
  createdAt: Timestamp,
});
export type Volume = Readonly<Static<typeof Volume>>;
