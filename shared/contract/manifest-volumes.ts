import { Type, type Static } from "typebox";

import { byMountPath } from "#shared/model/container-mounts.ts";
import { BackupInterval } from "#shared/model/instance-backups.ts";
import { MOUNTS_MAX, SCRATCH, Subpath, VolumeName } from "#shared/model/volume-mounts.ts";
import { INSTANCE_MIB_MAX } from "#shared/registry/limits.ts";

// The descriptions of volumes, and of the places where containers mount them.

export const Size = Type.Union(
  [
    Type.Integer({ minimum: 1, maximum: INSTANCE_MIB_MAX }),
    Type.String({ pattern: "^ *[0-9]{1,12}(?:\\.[0-9]{1,6})? *(?:[MGTmgt][Ii]?[Bb]?)? *$" }),
  ],
  { description: "a size such as 512M or 2G, or a number of MiB" },
);

const closed = { additionalProperties: false };

export const VolumeSpec = Type.Partial(
  Type.Object({
    size: Size,
    grow: Type.Boolean({
      description: "Whether it grows as it fills. Default: only without a size, from 10G.",
    }),
    replicas: Type.Enum([1, 2], { description: "How many hosts have a copy. Default: 2." }),
  }),
  closed,
);
export type VolumeSpec = Static<typeof VolumeSpec>;

export const NamedVolumeSpec = Type.Object(
  {
    ...VolumeSpec.properties,
    backup_interval_h: Type.Optional(
      Type.Integer({
        ...BackupInterval,
        description: "Hours between scheduled backups; 0 if it needs none. Default: 24.",
      }),
    ),
  },
  closed,
);
export type NamedVolumeSpec = Static<typeof NamedVolumeSpec>;

const NamedMountSpec = Type.Object(
  { volume: VolumeName, read_only: Type.Optional(Type.Boolean()), subpath: Type.Optional(Subpath) },
  closed,
);

export const VolumesSpec = byMountPath(
  Type.Union([...Size.anyOf, VolumeName, Type.Literal(SCRATCH), NamedMountSpec, VolumeSpec], {
    description: `the name of a volume, a size such as 10G, ${SCRATCH}, a map with volume, read_only and subpath, or a map with size, grow and replicas`,
  }),
  MOUNTS_MAX,
  "A container's lasting directories, by path: named volumes, or sizes of volumes that each instance has for itself.",
);
export type VolumesSpec = Static<typeof VolumesSpec>;
