import { byText } from "#shared/lib/canonical-json.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

// A container's volume is a disk with a mount path. An instance lists its volumes after its other disks, by path.

type Disk = Instance["disks"][number];
/** Sizes in MiB, by mount path. */
export type VolumeSizes = Readonly<Record<string, number>>;

const isVolume = ({ mount }: Pick<Disk, "mount">): boolean => mount !== undefined;
export const hasVolumes = ({ disks }: Pick<Instance, "disks">): boolean => disks.some(isVolume);
export const withoutVolumes = <T extends Pick<Disk, "mount">>(disks: readonly T[]): T[] =>
  disks.filter((disk) => !isVolume(disk));

/** Whether all that an instance stores is in volumes, so that a new image erases nothing that is meant to last. */
export const hasOnlyVolumes = ({ disks }: Pick<Instance, "disks">): boolean =>
  disks.length > 0 && disks.every(isVolume);

export function volumeSizesOf(disks: readonly Pick<Disk, "mount" | "size">[]): VolumeSizes {
  return Object.fromEntries(disks.flatMap(({ mount, size }) => (mount === undefined ? [] : [[mount, size]])));
}

/** Returns the disks for these volumes. Each keeps the identity that its path has in `existing`. */
export function volumeDisks(
  sizes: VolumeSizes,
  newUuid: (mount: string) => string,
  existing: readonly Disk[] = [],
): Disk[] {
  return Object.entries(sizes)
    .toSorted(([a], [b]) => byText(a, b))
    .map(([mount, size]) => {
      const { uuid = newUuid(mount), name = null } = existing.find((disk) => disk.mount === mount) ?? {};
      return { uuid, name, size, mount };
    });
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
