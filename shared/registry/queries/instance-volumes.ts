import { byText } from "#shared/lib/canonical-json.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import {
  GROWING_VOLUME_MIB,
  namedMountsIn,
  ownVolumesIn,
  ownVolumeUse,
  type VolumeUses,
} from "#shared/model/volume-mounts.ts";

// A container's own volume is a disk with a mount path. An instance lists those after its other disks, by path.

type Disk = Instance["disks"][number];
/** Sizes in MiB, by mount path. */
type VolumeSizes = Readonly<Record<string, number>>;

const isVolume = ({ mount }: Pick<Disk, "mount">): boolean => mount !== undefined;
export const hasVolumes = ({ disks }: Pick<Instance, "disks">): boolean => disks.some(isVolume);
export const withoutVolumes = <T extends Pick<Disk, "mount">>(disks: readonly T[]): T[] =>
  disks.filter((disk) => !isVolume(disk));

/** Whether all that an instance stores is in volumes, so that a new image erases nothing that is meant to last. */
export const hasOnlyVolumes = ({ disks }: Pick<Instance, "disks">): boolean =>
  disks.length > 0 && disks.every(isVolume);

export const mountsNamedVolumes = ({ mounts }: Pick<Instance, "mounts">): boolean =>
  mounts !== undefined && namedMountsIn(mounts).length > 0;

/** Whether a container keeps its data in volumes, of its own or named, and nowhere else. */
export const keepsDataInVolumes = (instance: Pick<Instance, "disks" | "mounts">): boolean =>
  instance.disks.length === 0 ? mountsNamedVolumes(instance) : hasOnlyVolumes(instance);

export function volumeSizesOf(disks: readonly Pick<Disk, "mount" | "size">[]): VolumeSizes {
  return Object.fromEntries(disks.flatMap(({ mount, size }) => (mount === undefined ? [] : [[mount, size]])));
}

/** Returns all of an instance's `volumes`. */
export function volumeUsesOf({ disks, mounts }: Pick<Instance, "disks" | "mounts">): VolumeUses {
  const own = disks.flatMap((disk) =>
    disk.mount === undefined ? [] : [[disk.mount, ownVolumeUse(disk)] as const],
  );
  return { ...Object.fromEntries(own), ...mounts };
}

/** Returns the disks for the own volumes among these. Each keeps the identity that its path has in `existing`. */
export function volumeDisks(
  uses: VolumeUses,
  newUuid: (mount: string) => string,
  existing: readonly Disk[] = [],
): Disk[] {
  return Object.entries(ownVolumesIn(uses))
    .toSorted(([a], [b]) => byText(a, b))
    .map(([mount, volume]) => {
      const { uuid = newUuid(mount), name = null } = existing.find((disk) => disk.mount === mount) ?? {};
      return { uuid, name, ...volume, mount };
    });
}

/** Keeps each own volume at least as large as in `before`, since it may have grown, and adds the others unless `prunes`. */
export function withFormerVolumes(
  uses: VolumeUses,
  before: VolumeUses,
  { prunes }: { readonly prunes: boolean },
): VolumeUses {
  const listed = ownVolumesIn(uses);
  const kept = Object.entries(ownVolumesIn(before)).flatMap(([mount, former]) => {
    const volume = listed[mount] ?? (prunes || mount in uses ? null : former);
    return volume === null
      ? []
      : [[mount, ownVolumeUse({ ...volume, size: Math.max(volume.size, former.size) })] as const];
  });
  return { ...uses, ...Object.fromEntries(kept) };
}

/** What a volume counts against its hosts' disks. One without a size starts with 1 GiB, and adds what it has grown by. */
export function reservedMibOf({ size, grows }: { readonly size: number; readonly grows?: boolean }): number {
  return grows === true ? Math.min(size, Math.max(0, size - GROWING_VOLUME_MIB) + 1024) : size;
}

/** Returns why a container cannot mount named volumes, or null if it can or mounts none. */
export function whyNoNamedVolumes(
  instance: Pick<Instance, "mounts" | "diskTemplate"> & { readonly disks: readonly Pick<Disk, "mount">[] },
): string | null {
  const isMovable =
    withoutVolumes(instance.disks).length === 0 && ["diskless", "file"].includes(instance.diskTemplate);
  return isMovable || !mountsNamedVolumes(instance)
    ? null
    : "a container with a named volume cannot have `disks` or another `disk_template`, because it moves with the volume";
}

/** Returns why an instance cannot have these disks in place of `before`, or null if it can. */
export function whyInvalidVolumes(
  { kind, disks }: Pick<Instance, "kind" | "disks">,
  before: readonly Disk[] = disks,
): string | null {
  if (!disks.some(isVolume) && !before.some(isVolume)) return null;
  if (kind !== "container") return "only a container has volumes";
  const mounts = disks.map(({ mount = "" }) => mount);
  if (mounts.some((mount, at) => at > 0 && mounts[at - 1] !== "" && byText(mounts[at - 1] ?? "", mount) >= 0))
    return "volumes must follow the other disks, in the order of their paths";
  const [[root], [former]] = [withoutVolumes(disks), withoutVolumes(before)];
  return root?.uuid === former?.uuid ? null : "a container with volumes cannot gain or lose its root disk";
}
