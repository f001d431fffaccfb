import { Type, type Static } from "typebox";

import { BackupPlace } from "#shared/model/backup-places.ts";
import { Nullable } from "#shared/model/nullable.ts";

const NewestBackup = Type.Object({
  id: Type.String(),
  at_ms: Type.Integer(),
  /** By the clock of the queried agent. For a continuous archive, the age of its last restorable moment. */
  age_ms: Type.Integer(),
  bytes: Type.Integer(),
  /** Whether the backup key vouches for the backup. Absent without a key. */
  authenticated: Type.Optional(Type.Boolean()),
  /** Null if the host that has found the backup has not reported its store yet. */
  place: Nullable(BackupPlace),
  /** A host that can read the backup. If the place is `host`, no other has it. */
  found_at: Type.String(),
});

const CoveredDisk = Type.Object({
  kind: Type.Enum(["volume", "disk"]),
  /** A volume's mount path, or a disk's name or index. */
  name: Type.String(),
  /** False if there is no backup, or if the disk was added after the newest one. */
  in_backup: Type.Boolean(),
});

/** A database, a named volume, or an instance with volumes or disks. One backup has all of an instance's. */
const CoveredData = Type.Object({
  kind: Type.Enum(["database", "volume", "instance"]),
  name: Type.String(),
  uuid: Type.String(),
  /** The instance's scaling group. */
  group: Nullable(Type.String()),
  disks: Type.Array(CoveredDisk),
  /** False if the manifest says that the data needs no backups. */
  needs_backup: Type.Boolean(),
  /** Hours between scheduled backups, or null if none are known to be scheduled. */
  interval_h: Nullable(Type.Number()),
  /** The newest backup of this cluster that can be restored. */
  newest: Nullable(NewestBackup),
  /** The spans of time that a continuous archive can restore, oldest first. There is a gap between any two. */
  spans: Type.Optional(Type.Array(Type.Object({ from_ms: Type.Integer(), until_ms: Type.Integer() }))),
  /** Doubts about that backup, and why a newer one was passed over. */
  warnings: Type.Array(Type.String()),
  /** `lost`: no host of the cluster has the data. `unreachable`: all hosts that have it are down. */
  state: Type.Enum(["present", "unreachable", "lost"]),
  /** The job that is restoring the data. */
  restore_job: Nullable(Type.Integer()),
});
export type CoveredData = Static<typeof CoveredData>;

export const BackupCoverage = Type.Object({
  data: Type.Array(CoveredData),
  /** The hosts that did not list their backups. */
  not_reached: Type.Array(Type.String()),
});
export type BackupCoverage = Static<typeof BackupCoverage>;
