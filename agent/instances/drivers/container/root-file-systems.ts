// oxlint-disable-next-line no-restricted-imports -- renames in the instance's directory, which no container sees
import { readdir, rename } from "node:fs/promises";
import { release } from "node:os";
import { basename, dirname, join } from "node:path";

import { Type } from "typebox";
import { Value } from "typebox/value";

import { ROOT_FILE_PREFIX, type InstancePaths } from "#agent/instances/drivers/driver-interface.ts";
import { GuestStateFiles } from "#agent/instances/drivers/guest/state-files.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Image } from "#agent/ports/instances.ts";
import { ImageProcess } from "#shared/instances/oci-config.ts";
import { createDisk } from "./ext4-disks.ts";
import type { UnpackedImages } from "./unpacked-images.ts";
import { withoutVolumes } from "#shared/registry/queries/instance-volumes.ts";

/** What a container without a root disk may write, beyond its image's size. */
const SPARE_BYTES = 2 ** 30;
/** Names the unpacked image below a container's overlay, which must stay on this host. */
const ImageInUse = Type.Object({ key: Type.String() });

/** Before Linux 5.19, an overlay could not have user IDs of its own, so each container gets a copy of its image. */
const HAS_MAPPED_OVERLAYS = release().localeCompare("5.19", "en", { numeric: true }) >= 0;

export interface RootFileSystem {
  /** The ext4 file with the whole root file system or, with `imageDirectory`, with the changes to that image. */
  readonly disk: InstancePaths["disks"][number];
  readonly imageDirectory?: string;
  readonly process: ImageProcess | null;
}

/** Gives each container its root file system: its first disk or, without one, an overlay on its unpacked image. */
export class RootFileSystems {
  readonly #images: UnpackedImages;
  readonly #directory: string;
  readonly #inUse: GuestStateFiles<typeof ImageInUse>;

  /** @param directory Contains one subdirectory per instance. */
  constructor(images: UnpackedImages, directory: string) {
    this.#images = images;
    this.#directory = directory;
    this.#inUse = new GuestStateFiles(directory, "image.json", ImageInUse);
  }

  async install(source: Image, paths: InstancePaths, signal: AbortSignal): Promise<void> {
    const image = await this.#images.provide(source, signal);
    const [disk, directory] = [rootDiskOf(paths), dirname(paths.home)];
    const uuid = basename(directory);
    for (const name of await readdir(directory))
      if (name.startsWith(ROOT_FILE_PREFIX)) await WorkloadPath.entry(join(directory, name)).remove();
    await this.#inUse.remove(uuid);
    await (image.process === null
      ? processFile(paths).remove()
      : processFile(paths).write(JSON.stringify(image.process), 0o644));
    if (disk !== undefined) return this.#images.copyTo(image, disk.path, signal);
    // The file gets its name only once it is complete.
    const unfinished = `${rootFileOf(paths)}.new`;
    await createDisk(unfinished, Math.ceil(image.bytes * 1.25) + SPARE_BYTES);
    if (HAS_MAPPED_OVERLAYS) await this.#inUse.put(uuid, { key: image.key });
    else await this.#images.copyTo(image, unfinished, signal);
    await rename(unfinished, rootFileOf(paths, HAS_MAPPED_OVERLAYS ? image.key : undefined));
  }

  /** Returns null if a container without a root disk must be installed first, as after a move or an import. */
  async find(paths: InstancePaths): Promise<RootFileSystem | null> {
    const uuid = basename(dirname(paths.home));
    const process = await readProcess(paths);
    const disk = rootDiskOf(paths);
    if (disk !== undefined) return { disk, process };
    const { key } = (await this.#inUse.get(uuid)) ?? {};
    const path = rootFileOf(paths, key);
    if ((await WorkloadPath.entry(path).stat()) === null) return null;
    const root = { disk: { uuid, path, size: 0 }, process };
    if (key === undefined) return root;
    const image = await this.#images.find(key);
    return image && { ...root, imageDirectory: image.directory };
  }

  remove(uuid: string): Promise<void> {
    return this.#inUse.remove(uuid);
  }

  async pruneImages(nowMs: number): Promise<void> {
    const users = await this.#inUse.getMany(await readdir(this.#directory).catch(() => []));
    await this.#images.prune(new Set(users.map(([, { key }]) => key)), nowMs);
  }
}

function rootDiskOf({ disks }: InstancePaths): InstancePaths["disks"][number] | undefined {
  return withoutVolumes(disks)[0];
}

/** The file beside a container's home directory that holds its copy of its image, or its changes to the image `key`. */
function rootFileOf({ home }: InstancePaths, key?: string): string {
  const name = `${ROOT_FILE_PREFIX}${basename(dirname(home))}`;
  return join(dirname(home), key === undefined ? name : `${name}-${key}`);
}

/** The image's settings are kept in the home directory, which moves with the disks and which the container never sees. */
function processFile({ home }: InstancePaths): WorkloadPath {
  return WorkloadPath.entry(home).below("image-process.json");
}

async function readProcess(paths: InstancePaths): Promise<ImageProcess | null> {
  const file = processFile(paths);
  return (await file.stat()) && Value.Parse(ImageProcess, JSON.parse(await file.readText()));
}
