import { Value } from "typebox/value";

import { isWithin, MountPath } from "#shared/model/container-mounts.ts";
import { SCRATCH } from "#shared/model/volume-mounts.ts";
import { volumeUsesOf, withoutVolumes } from "#shared/registry/queries/instance-volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";

type Images = Pick<RegistryState, "images">;

/** An image may name a path in any form, such as `data/`. */
function shortestFormOf(path: string): string {
  const names: string[] = [];
  for (const name of path.split("/"))
    if (name === "..") names.pop();
    else if (name !== "" && name !== ".") names.push(name);
  return `/${names.join("/")}`;
}

/** Returns the paths of an image's `VOLUME`s at which a volume can be mounted. A file cannot be among its parents. */
export function imageVolumesOf({ images }: Images, image: string, files: object = {}): readonly string[] {
  const paths = new Set(images.get(image)?.definition.volumes?.map(shortestFormOf));
  return [...paths].filter(
    (path) => Value.Check(MountPath, path) && !Object.keys(files).some((file) => isWithin(path, file)),
  );
}

/** Returns the outermost of these paths that are at or below none of a container's `volumes`. */
export function uncoveredPaths(paths: readonly string[], volumes: object): readonly string[] {
  const mounts = Object.keys(volumes);
  return paths.filter(
    (path) => ![...mounts, ...paths.filter((one) => one !== path)].some((one) => isWithin(path, one)),
  );
}

/** Returns the paths that a container's image declares as a `VOLUME`, whose files are neither scratch nor on a disk. */
export function unbackedVolumesOf(
  registry: Images,
  container: Pick<Instance, "system" | "disks" | "mounts" | "files" | "unfilled">,
): readonly string[] {
  const { system: image, disks, files, unfilled } = container;
  if (withoutVolumes(disks).length > 0) return [];
  const uncovered = uncoveredPaths(imageVolumesOf(registry, image, files), volumeUsesOf(container));
  return [...new Set([...uncovered, ...(unfilled?.paths ?? [])])];
}

/** Returns the `VOLUME`s of a container that a change puts on a volume. */
export function newlyBackedVolumesOf(
  registry: Images,
  before: Instance,
  after: Pick<Instance, "disks" | "mounts">,
): readonly string[] {
  const isBacked = (path: string, container: typeof after): boolean =>
    Object.entries(volumeUsesOf(container)).some(([mount, use]) => use !== SCRATCH && isWithin(path, mount));
  return imageVolumesOf(registry, before.system, before.files).filter(
    (path) => isBacked(path, after) && !isBacked(path, before),
  );
}
