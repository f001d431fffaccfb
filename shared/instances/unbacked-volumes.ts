import { isWithin } from "#shared/model/container-mounts.ts";
import { withoutVolumes } from "#shared/registry/queries/instance-volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";

type Images = Pick<RegistryState, "images">;
type Container = Pick<Instance, "system" | "disks" | "mounts">;

/** Returns the paths that a container's image declares as a `VOLUME`, and that are on none of its disks. */
export function unbackedVolumesOf(
  { images }: Images,
  { system: image, disks, mounts = {} }: Container,
): readonly string[] {
  const { definition } = images.get(image) ?? {};
  if (withoutVolumes(disks).length > 0) return [];
  const covered = [...disks.flatMap(({ mount }) => mount ?? []), ...Object.keys(mounts)];
  return (definition?.volumes ?? []).filter((path) => !covered.some((mount) => isWithin(path, mount)));
}

/** The warnings of a plan about a container, or about a scaling group of them. */
export function unbackedVolumeNotes(
  registry: Images,
  subject: string,
  container: Container,
): readonly string[] {
  return unbackedVolumesOf(registry, container).map(
    (path) =>
      `${subject} has no volume at ${path}, where its image keeps data. A drain or a new image erases it; to keep it, add \`volumes: { ${path}: 10G }\`.`,
  );
}
