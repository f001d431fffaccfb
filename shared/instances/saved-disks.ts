import { byText } from "#shared/lib/canonical-json.ts";
import { isRecord } from "#shared/lib/json.ts";
import type { InstanceBackup } from "#shared/model/instance-backups.ts";
import type { InstanceExport } from "#shared/model/instance-reports.ts";
import { withoutVolumes } from "#shared/registry/queries/instance-volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

// Matches the disks in a backup or an export with those of the instance that is to get them.

export interface SavedDisks {
  /** Names the backup or export in messages. */
  readonly source: string;
  readonly kind: Instance["kind"];
  readonly disks: readonly { readonly size: number; readonly name?: unknown; readonly mount?: string }[];
}

type Target = Pick<Instance, "kind" | "disks">;

const KIND_NAMES = {
  vm: "a VM",
  container: "a container",
  process: "a program",
  fake: "a simulated instance",
};

function withMounts(sizes: readonly number[], mounts: readonly string[]): SavedDisks["disks"] {
  return sizes.map((size, at) => {
    const mount = mounts[at - sizes.length + mounts.length];
    return mount === undefined ? { size } : { size, mount };
  });
}

export function disksOfBackup(backup: Pick<InstanceBackup, "id" | "kind" | "disks" | "spec">): SavedDisks {
  const { id, kind = "vm", spec } = backup;
  const mounts = Object.keys(isRecord(spec["volumes"]) ? spec["volumes"] : {}).toSorted(byText);
  const names = [spec["disks"]].flat().map((disk) => (isRecord(disk) ? disk["name"] : undefined));
  const disks = withMounts(backup.disks, mounts).map((disk, at) => ({ ...disk, name: names[at] }));
  return { source: `backup ${id}`, kind, disks };
}

export function disksOfExport({ name, kind, disks, mounts = [] }: InstanceExport): SavedDisks {
  return { source: `the export ${name}`, kind, disks: withMounts(disks, mounts) };
}

/**
 * Returns, for each disk of an instance, the index of its saved disk. A volume is matched by its path, and any other disk
 * by its position. The index is -1 for a volume that was added later, which comes back empty.
 */
export function savedIndexesOf({ disks: saved }: SavedDisks, { disks }: Pick<Target, "disks">): number[] {
  return disks.map(({ mount }, at) =>
    mount === undefined ? at : saved.findIndex((one) => one.mount === mount),
  );
}

/** Returns why saved disks do not fit an instance, or null if they do. */
export function whyDisksDiffer(saved: SavedDisks, instance: Target): string | null {
  const { source, kind } = saved;
  if (kind !== instance.kind)
    return `${source} is of ${KIND_NAMES[kind]}, not of ${KIND_NAMES[instance.kind]}`;
  const [from, to] = [withoutVolumes(saved.disks), withoutVolumes(instance.disks)];
  const names = from.map(({ name }) => name);
  const moved = to.find(({ name }, at) => names.includes(name) && names[at] !== name);
  if (moved !== undefined)
    return `${source} has the disk ${moved.name} at index ${names.indexOf(moved.name)}; put the instance's disks in that order`;
  const sizes = from.map(({ size }) => size);
  if (from.length !== to.length || sizes.some((size, at) => size > (to[at]?.size ?? 0)))
    return from.length === 0
      ? `${source} has only volumes, but the instance has other disks too`
      : `${source} has disks of ${sizes.join(", ")} MiB, and needs as many, at least that large`;
  const indexes = savedIndexesOf(saved, instance);
  if (saved.disks.length > 0 && indexes.every((index) => index < 0))
    return `${source} has the volumes ${saved.disks.map(({ mount }) => mount).join(", ")}, and the instance has none of them`;
  for (const [at, { mount, size }] of instance.disks.entries()) {
    const needed = saved.disks[indexes[at] ?? -1]?.size ?? 0;
    if (needed > size) return `${source} needs at least ${needed} MiB for the volume ${mount}`;
  }
  return null;
}

/** Returns a warning for each volume that only one side has. */
export function unmatchedVolumeNotes(saved: SavedDisks, instance: Pick<Target, "disks">): string[] {
  const onlyIn = (some: SavedDisks["disks"], others: SavedDisks["disks"]): string[] =>
    some.flatMap(({ mount }) => (others.some((one) => one.mount === mount) ? [] : (mount ?? [])));
  return [
    ...onlyIn(instance.disks, saved.disks).map(
      (mount) => `${saved.source} lacks the volume ${mount}, which starts empty`,
    ),
    ...onlyIn(saved.disks, instance.disks).map(
      (mount) => `${saved.source} also has a volume ${mount}, which is not restored`,
    ),
  ];
}
