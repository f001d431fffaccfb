import { Type, type Static } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";
import { BackupStanding } from "#shared/model/stored-backups.ts";
import { Name } from "./manifest-fields.ts";
import { NamedVolumeSpec, Size } from "./manifest-volumes.ts";

// Volumes in the native API (docs/reference/api/native.md).

const Text = Type.String();
const closed = { additionalProperties: false };

export const VolumeSummary = Type.Object({
  name: Type.String({ description: "Its name, or `INSTANCE:PATH` for an instance's own volume." }),
  /** The instance whose own volume it is. */
  instance: Nullable(Text),
  size_mb: Type.Integer(),
  /** The last measurement, if its host has one. */
  used_mb: Nullable(Type.Integer()),
  grow: Type.Boolean(),
  /** How many copies it should have. */
  replicas: Type.Integer(),
  host: Nullable(Text),
  replica_host: Nullable(Text),
  moving_to: Nullable(Text),
  state: Type.Enum(["creating", "two_copies", "resyncing", "one_copy", "host_down", "lost"]),
  resynced_percent: Nullable(Type.Integer()),
  /** Why it does not have two copies. */
  reason: Nullable(Text),
  /** Any other failure that its host reports. */
  problem: Nullable(Text),
  /** The scaling groups, standalone instances and tasks that mount it. */
  users: Type.Array(Text),
});
export type VolumeSummary = Static<typeof VolumeSummary>;
export const VolumeList = Type.Object({ volumes: Type.Array(VolumeSummary) });

export const VolumeMount = Type.Object({
  volume: Text,
  instance: Text,
  path: Text,
  read_only: Type.Boolean(),
  subpath: Nullable(Text),
});
export type VolumeMount = Static<typeof VolumeMount>;

export const VolumeDetail = Type.Object({
  ...VolumeSummary.properties,
  mounts: Type.Array(VolumeMount),
  /** The other volumes that stay on its host, because they have users in common. */
  moves_with: Type.Array(Text),
  /** Hours between a named volume's scheduled backups, or 0. An own volume follows its instance. */
  backup_interval_h: Nullable(Type.Integer()),
});
export type VolumeDetail = Static<typeof VolumeDetail>;

export const NewVolume = Type.Object(
  { name: Text, host: Type.Optional(Name), ...NamedVolumeSpec.properties },
  closed,
);
export const VolumeGrowRequest = Type.Object({ size: Size }, closed);

export const VolumeRestoreRequest = Type.Object(
  {
    backup: Nullable(
      Type.String({
        minLength: 1,
        maxLength: 512,
        description: "A backup's ID, or null to empty the volume.",
      }),
    ),
    authenticated: Type.Optional(
      Type.Boolean({ description: "Refuse a backup that the backup key does not vouch for." }),
    ),
  },
  closed,
);
export type VolumeRestoreRequest = Static<typeof VolumeRestoreRequest>;

export const VolumeBackupList = Type.Object({
  backups: Type.Array(
    Type.Object({
      id: Text,
      volume: Text,
      /** Whether the volume was deleted. Another may have its name by now. */
      deleted: Type.Boolean(),
      /** A snapshot stays until it is deleted. */
      kind: Type.Enum(["snapshot", "scheduled"]),
      at_ms: Type.Number(),
      bytes: Type.Number(),
      encrypted: Type.Boolean(),
      /** A host that can read the backup. */
      found_at: Text,
      ...BackupStanding,
    }),
  ),
  /** Hosts that did not list their backups. */
  not_reached: Type.Array(Text),
});
export type VolumeBackupList = Static<typeof VolumeBackupList>;
