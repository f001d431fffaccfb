import { DISK_TEMPLATES, EXTENT_MIB, INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

type Disks = Pick<Instance, "diskTemplate" | "disks">;

export function validateDiskOptions(
  spec: Pick<Instance, "kind" | "diskTemplate" | "diskFormat">,
): string | null {
  const { kind, diskTemplate, diskFormat } = spec;
  const { inVolumes, hasFormats } = DISK_TEMPLATES[diskTemplate];
  if (diskFormat !== undefined && !hasFormats) return `${diskFormat} is for file and sharedfile`;
  if (INSTANCE_KINDS[kind].isVm || (!inVolumes && diskFormat === undefined)) return null;
  return `${diskFormat ?? diskTemplate} is for virtual machines`;
}

/** Rounds the sizes of LVM disks up to whole extents, because a guest sees the entire volume. */
export function withRoundedDiskSizes<T extends Disks>(instance: T): T {
  if (!DISK_TEMPLATES[instance.diskTemplate].inVolumes) return instance;
  const roundUp = (size: number): number => Math.max(1, Math.ceil(size / EXTENT_MIB)) * EXTENT_MIB;
  return { ...instance, disks: instance.disks.map((disk) => ({ ...disk, size: roundUp(disk.size) })) };
}

/** Returns the space that an instance uses in its host's volume group, in MiB. */
export function volumeGroupUsageOf(instance: Disks): number {
  if (!DISK_TEMPLATES[instance.diskTemplate].inVolumes) return 0;
  return withRoundedDiskSizes(instance).disks.reduce((sum, { size }) => sum + size, 0);
}
