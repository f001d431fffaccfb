import { Type, type Static } from "typebox";

import { byText } from "#shared/lib/canonical-json.ts";
import { byMountPath } from "./container-mounts.ts";

// What a container has at the paths of its `volumes`: a named volume, a volume of its own, or nothing that lasts.

export const MOUNTS_MAX = 32;
/** The size at which a volume without one starts. */
export const GROWING_VOLUME_MIB = 10 * 1024;
/** A smaller file system would have no journal. */
export const VOLUME_MIB_MIN = 16;
/** The largest file that ext4 can hold is just under 16 TiB. */
export const VOLUME_MIB_MAX = 15 * 2 ** 20;

/** Says that an image's `VOLUME` needs no volume. */
export const SCRATCH = "scratch";

/** Begins with a letter, because a text that begins with a digit is a size. */
export const VolumeName = Type.String({ pattern: String.raw`^(?!${SCRATCH}$)[A-Za-z][\w.-]{0,62}$` });
export const VOLUME_NAME_RULE = `at most 63 letters, digits, dots, dashes and underscores, beginning with a letter, and not ${SCRATCH}`;

export const Subpath = Type.String({
  pattern: String.raw`^(?=.{1,255}$)(?:(?!\.\.?(?:/|$))[^/\u0000-\u001f]+(?:/(?!$)|$))+$`,
  description: "a relative path without . and .. and without a final slash",
});

const closed = { additionalProperties: false };

const NamedMount = Type.Object(
  { volume: VolumeName, read_only: Type.Optional(Type.Literal(true)), subpath: Type.Optional(Subpath) },
  closed,
);
export type NamedMount = Readonly<Static<typeof NamedMount>>;

export const OWN_VOLUME_OPTIONS = {
  /** Set if the volume opts out of its replica. */
  replicas: Type.Optional(Type.Literal(1)),
  /** Set if the volume was given no size, and grows as it fills. */
  grows: Type.Optional(Type.Literal(true)),
};
const Mib = Type.Integer({ minimum: 1, maximum: 2 ** 31 });
const OwnVolume = Type.Object({ size: Mib, ...OWN_VOLUME_OPTIONS }, closed);
export type OwnVolume = Readonly<Static<typeof OwnVolume>>;

/** A container's named volumes and scratch paths. Its own volumes are among its disks. */
export const Mounts = byMountPath(
  Type.Union([NamedMount, Type.Literal(SCRATCH)]),
  MOUNTS_MAX,
  "A container's named volumes, by path.",
);
export type Mounts = Readonly<Static<typeof Mounts>>;

/** All of a container's `volumes`. A number is the size in MiB of an own volume without options. */
export const VolumeUses = byMountPath(
  Type.Union([Mib, OwnVolume, NamedMount, Type.Literal(SCRATCH)]),
  MOUNTS_MAX,
  "A container's volumes, by path: a size in MiB, or a map with the name of a volume.",
);
export type VolumeUses = Readonly<Static<typeof VolumeUses>>;
export type VolumeUse = VolumeUses[string];

const isOwn = (use: VolumeUse): use is number | OwnVolume =>
  typeof use === "number" || (typeof use === "object" && "size" in use);

export function ownVolumesIn(uses: VolumeUses = {}): Record<string, OwnVolume> {
  const own = Object.entries(uses).flatMap(([path, use]) =>
    isOwn(use) ? [[path, typeof use === "number" ? { size: use } : use] as const] : [],
  );
  return Object.fromEntries(own);
}

export function ownVolumeUse({ size, replicas, grows }: OwnVolume): VolumeUse {
  return (replicas ?? grows) ? { size, ...(replicas && { replicas }), ...(grows && { grows }) } : size;
}

/** Returns an instance's field `mounts`, or no field if it would be empty. */
export function mountsIn(uses: VolumeUses = {}): { mounts?: Mounts } {
  const mounts = Object.entries(uses).flatMap(([path, use]) => (isOwn(use) ? [] : [[path, use] as const]));
  return mounts.length === 0 ? {} : { mounts: Object.fromEntries(mounts) };
}

/** Lists the mounts of named volumes by path, an order that a snapshot cannot change. */
export function namedMountsIn(uses: VolumeUses = {}): (NamedMount & { readonly path: string })[] {
  return Object.entries(uses)
    .flatMap(([path, use]) => (typeof use === "object" && "volume" in use ? [{ ...use, path }] : []))
    .toSorted((a, b) => byText(a.path, b.path));
}
