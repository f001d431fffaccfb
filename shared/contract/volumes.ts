import { Type, type Static } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";
import { Name } from "./manifest-fields.ts";
import { Size, VolumeSpec } from "./manifest-volumes.ts";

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
  state: Type.Enum(["creating", "two_copies", "resyncing", "one_copy", "host_down"]),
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
});
export type VolumeDetail = Static<typeof VolumeDetail>;

export const NewVolume = Type.Object(
  { name: Text, host: Type.Optional(Name), ...VolumeSpec.properties },
  closed,
);
export const VolumeGrowRequest = Type.Object({ size: Size }, closed);
