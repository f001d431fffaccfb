import { lstat, mkdir, mkdtempDisposable, readdir, rename } from "node:fs/promises";
import { basename, dirname, join } from "node:path";

import { SCRATCH_PREFIX, type InstancePaths } from "#agent/instances/drivers/driver-interface.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import { syncDirectory } from "#agent/lib/files/atomic-write.ts";
import {
  DISK_TEMPLATES,
  diskFormOf,
  type DiskForm,
  type DiskTemplate,
} from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { RestoreRetainedParams } from "#shared/instances/retained-file-plans.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import type { RetainedFiles } from "#shared/model/retained-files.ts";
import { linkAsRaw, packCopy } from "./archives/raw-copies.ts";
import { pack, type ArchiveStream } from "#agent/instances/storage/archives/tar-writer.ts";
import { qcow2Files } from "./disks/qcow2-files.ts";
import { DISK_FILE_PREFIX, RAW_FILES, rawFileOf, allocatedBytesOf } from "./disks/raw-files.ts";
import {
  describeRetired,
  listRetired,
  pruneRetired,
  retire,
  RETIRED_DIRECTORY,
  retiredEntries,
} from "./disks/retired-disks.ts";
import type { DiskStore, DiskOwner } from "./disks/disk-store-interface.ts";
import { requirePlainUuid } from "#agent/instances/path-component-validation.ts";
import {
  INSTALL_MARKER,
  readMarker,
  storeMarker,
  writeMarker,
  type InstallMarker,
} from "./install-marker.ts";
import { withoutVolumes } from "#shared/registry/queries/instance-volumes.ts";

const MIB = 1024 * 1024;
const HOME = "home";

/** Suffix of a directory whose disks are still being received. */
export const ARRIVING_SUFFIX = ".arriving";

/** Holds a directory for each volume; see agent/instances/volumes/volume-files.ts. */
export const VOLUMES_DIRECTORY = "muster-volumes";

type InstanceRef = Pick<Instance, "uuid" | "diskTemplate" | "diskFormat">;
/** Retired files can be listed only if the instance has a name and a kind. */
type StoredInstance = InstanceRef &
  Pick<Instance, "disks" | "installed" | "made"> &
  Partial<Pick<Instance, "name" | "kind" | "system">>;

interface Options {
  /** Directory for instances stored only on this host. */
  readonly local: string;
  /** Directory shared with other hosts, if any. */
  readonly shared: string | null;
  /** The store for disks on LVM volumes. Omitted if this host has no volume group. */
  readonly volumes?: DiskStore | undefined;
  readonly stopped?: AbortSignal;
  /** Returns the entries of retired files that are being read, and must not be pruned. */
  readonly entriesInUse?: () => ReadonlySet<string>;
}

/** Called before removing a disk that the instance does not list. Rejects if the instance record is stale. */
type Confirm = () => Promise<void>;

/**
 * Installs an image. Data disks that survive a reinstall appear at `paths` only after `exposeDataDisks`, which may have
 * to copy them.
 */
export type Install = (
  paths: InstancePaths,
  exposeDataDisks: (signal: AbortSignal) => Promise<void>,
) => Promise<void>;

export class DisksLostError extends Error {
  /** UUIDs of the missing disks. */
  readonly disks: readonly string[];

  constructor(directory: string, disks: readonly string[]) {
    super(
      `disks are missing from ${directory}; restore them, or create empty ones with \`muster instances rebuild\``,
    );
    this.disks = disks;
  }
}

/** Manages instance directories and which disks they have. A `DiskStore` stores the disks themselves. */
export class InstanceStorage {
  readonly local: string;
  readonly #shared: string | null;
  readonly #stores: Readonly<Record<DiskForm, DiskStore | undefined> & { qcow2: DiskStore }>;
  readonly #entriesInUse: () => ReadonlySet<string>;
  #pruningShared: Promise<void> | null = null;
  #listingShared: Promise<readonly RetainedFiles[]> | null = null;

  constructor({
    local,
    shared,
    volumes,
    stopped = new AbortController().signal,
    entriesInUse = () => new Set(),
  }: Options) {
    this.#entriesInUse = entriesInUse;
    this.local = local;
    this.#shared = shared;
    this.#stores = { raw: RAW_FILES, qcow2: qcow2Files(stopped), volume: volumes };
  }

  /**
   * Creates missing disks and grows undersized ones. Rejects with `DisksLostError` if a created disk is gone.
   *
   * @param install Called with raw files for a new installation. The disks count as created once it resolves.
   */
  async ensure(instance: StoredInstance, install?: Install, confirm?: Confirm): Promise<InstancePaths> {
    const { uuid, diskTemplate, disks, installed } = instance;
    const owner = this.#ownerOf(instance);
    const marker = await readMarker(owner.directory);
    const isNew =
      marker === null
        ? !instance.made || !DISK_TEMPLATES[diskTemplate].hasDisks
        : marker.installed < installed;
    if (!isNew) return this.#ensureExisting(instance, marker, false, confirm);
    if (marker === null) await this.remove(uuid, diskTemplate);
    const dataDisks = marker === null ? [] : await this.#retireBootDisk(instance, marker);
    await makeHome(owner.directory);
    if (install !== undefined) {
      for (const disk of disks)
        if (!dataDisks.includes(disk.uuid))
          await RAW_FILES.ensure(owner, disk, { isNew: true, isInUse: false });
      await install(pathsIn(RAW_FILES, owner, disks), (signal) =>
        this.#copyToRaw(instance, dataDisks, signal),
      );
    }
    return this.#reconcileDisks(instance, null, false, confirm);
  }

  /**
   * Describes an instance with the disks that this host has, if deleting it or `ensure` would remove one of them. Returns
   * null otherwise, and once they are backed up.
   */
  async beforeRemoval(
    instance: Instance,
    { isRunning }: { readonly isRunning: boolean },
  ): Promise<Instance | null> {
    const owner = this.#ownerOf(instance);
    const marker = await readMarker(owner.directory);
    if (marker === null || marker.layout?.isBackedUp) return null;
    const isReinstalled = !isRunning && marker.installed < instance.installed;
    const [replaced] = isReinstalled ? withoutVolumes(instance.disks) : [];
    const kept = instance.deleting ? [] : instance.disks.filter((disk) => disk !== replaced);
    const isRemoved = (uuid: string): boolean => !kept.some((disk) => disk.uuid === uuid);
    if (!marker.disks.values().some(isRemoved)) return null;
    const sizes = new Map([...(await RAW_FILES.list(owner)), ...(await this.#storeOf(instance).list(owner))]);
    const described = [...(marker.layout?.disks ?? []), ...instance.disks];
    const disks = [...marker.disks].flatMap((uuid) => {
      const size = sizes.get(uuid);
      return size === undefined
        ? []
        : (described.find((one) => one.uuid === uuid) ?? { uuid, name: null, size });
    });
    if (!disks.some(({ uuid }) => isRemoved(uuid))) return null;
    // A container becomes diskless with the loss of its last volume.
    const diskTemplate = DISK_TEMPLATES[instance.diskTemplate].hasDisks ? instance.diskTemplate : "file";
    return { ...instance, system: marker.layout?.system ?? instance.system, disks, diskTemplate };
  }

  /** Records that a stopped instance has its final backup, so that no half-removed state is backed up after a crash. */
  async markBackedUp(instance: InstanceRef): Promise<void> {
    const directory = this.directoryOf(instance);
    const marker = await readMarker(directory);
    if (marker === null) return;
    await storeMarker(directory, { ...marker, layout: { disks: [], ...marker.layout, isBackedUp: true } });
  }

  /** Moves all files of an instance aside, before `remove` would delete them. */
  async retire(instance: StoredInstance): Promise<void> {
    const directory = this.directoryOf(instance);
    if ((await readMarker(directory)) === null) return;
    // The marker goes last, so that a call after a crash moves the remaining files.
    const names = [...(await readdir(directory)).filter((name) => name !== INSTALL_MARKER), INSTALL_MARKER];
    const paths = names.map((name) => join(directory, name));
    await this.#moveAside(instance, paths).catch((error: unknown) => {
      // A full disk retains nothing, and must not block the deletion that frees it.
      if (errorCode(error) !== "ENOSPC") throw error;
    });
  }

  /** Retires an instance's files if it has got other disks without this host, because they were never copied. */
  async retireIfSuperseded(instance: StoredInstance): Promise<void> {
    const { installed = Infinity } = (await readMarker(this.directoryOf(instance))) ?? {};
    if (installed < instance.installed) await this.retire({ ...instance, installed });
  }

  /** Retires some files of a stopped instance, and moves received ones with raw disks into their place. */
  async replaceFiles(
    instance: StoredInstance,
    received: string,
    { disks, replacesHome }: Pick<RestoreRetainedParams, "disks" | "replacesHome">,
  ): Promise<void> {
    const directory = this.directoryOf(instance);
    if ((await readMarker(directory)) === null) throw new Error("the instance's own disks do not exist yet");
    if (disks.some(({ to }) => !instance.disks.some(({ uuid }) => uuid === to)))
      throw new Error("the instance's disks have changed meanwhile");
    const moves = [
      ...disks.map(({ from, to }) => [rawFileOf(received, from), rawFileOf(directory, to)] as const),
      ...(replacesHome ? [[join(received, HOME), join(directory, HOME)] as const] : []),
    ];
    for (const [from] of moves) await lstat(from);
    // Files such as a container's overlay belong with its home directory.
    const others = (replacesHome ? await readdir(directory) : [])
      .filter((name) => name !== INSTALL_MARKER && !name.startsWith(DISK_FILE_PREFIX))
      .map((name) => join(directory, name));
    await this.#retireDisks(
      instance,
      disks.map(({ to }) => to),
      others,
    );
    for (const [from, to] of moves) await rename(from, to);
    await syncDirectory(directory);
  }

  async listRetained(): Promise<readonly RetainedFiles[]> {
    return [...(await listRetired(this.local)), ...(await this.#listShared())];
  }

  async removeRetired(instance: InstanceRef): Promise<void> {
    for (const entry of await retiredEntries(dirname(this.directoryOf(instance))))
      if (basename(entry).startsWith(`${instance.uuid}.`)) await WorkloadPath.entry(entry).remove();
  }

  /** Deletes superseded instance files that have expired, or whose space is needed. */
  async prune(): Promise<void> {
    await pruneRetired(this.local, this.#entriesInUse());
    // Shared storage may hang, so pruning it is not awaited, and only one pass runs there at a time.
    if (this.#shared !== null && this.#pruningShared === null)
      this.#pruningShared = pruneRetired(this.#shared, this.#entriesInUse())
        .catch(() => undefined)
        .finally(() => (this.#pruningShared = null));
  }

  async ensureWhileRunning(instance: StoredInstance, confirm?: Confirm): Promise<InstancePaths> {
    const marker = await readMarker(this.directoryOf(instance));
    if (marker !== null && marker.installed < instance.installed)
      throw new Error("a reinstall is pending; restart the instance");
    return this.#ensureExisting(instance, marker, true, confirm);
  }

  /** Creates empty disks for an incoming live migration. Shared or mirrored disks are in use and left untouched. */
  async prepareForMigration(instance: StoredInstance): Promise<InstancePaths> {
    const { isShared, isMirrored } = DISK_TEMPLATES[instance.diskTemplate];
    if (isShared || isMirrored) return this.pathsOf(instance);
    await this.remove(instance.uuid, instance.diskTemplate);
    return this.ensure({ ...instance, made: false });
  }

  pathsOf(instance: StoredInstance): InstancePaths {
    const form = diskFormOf(instance);
    const paths = pathsIn(this.#storeOf(instance), this.#ownerOf(instance), instance.disks);
    return form === "raw" ? paths : { ...paths, form };
  }

  /** Streams an instance's directory as an archive with raw disk files. The disks must not be written meanwhile. */
  async pack(instance: InstanceRef, signal: AbortSignal): Promise<ArchiveStream> {
    const directory = this.directoryOf(instance);
    if (this.#storeOf(instance).raw === undefined) return pack(directory);
    return packCopy(directory, [], signal, async (copy) => {
      await mkdir(join(copy, HOME));
      if ((await readMarker(directory)) !== null)
        await new WorkloadPath(directory).below(INSTALL_MARKER).copyTo(join(copy, INSTALL_MARKER));
      await this.linkRawDisks(instance, copy, signal);
    });
  }

  /** Streams retained files as an archive with raw disk files. */
  async packRetained(id: string, signal: AbortSignal): Promise<ArchiveStream> {
    const local = (await listRetired(this.local)).find((one) => one.id === id);
    const files = local ?? (await this.#listShared()).find((one) => one.id === id);
    const root = local === undefined ? this.#shared : this.local;
    if (files === undefined || root === null)
      throw new AppError("not_found", { what: `the retained copy ${id}` });
    const owner = { uuid: files.entry, directory: join(root, RETIRED_DIRECTORY, files.entry) };
    const { directory } = owner;
    const disks = files.disks.map(({ uuid }) => uuid);
    return packCopy(directory, files.hasHome ? [join(directory, HOME)] : [], signal, (copy) =>
      linkAsRaw(this.#stores.qcow2, owner, disks, copy, signal),
    );
  }

  /** Puts each disk into a private directory as a raw file: a hard link if it is one, or else a copy. */
  async linkRawDisks(instance: InstanceRef, into: string, signal: AbortSignal): Promise<void> {
    const [store, owner] = [this.#storeOf(instance), this.#ownerOf(instance)];
    const disks = new Set([...(await RAW_FILES.list(owner)).keys(), ...(await store.list(owner)).keys()]);
    await linkAsRaw(store, owner, disks, into, signal);
  }

  /** Recreates lost disks as empty ones, either all or those in `only`, and returns their UUIDs. */
  async recreateLost(instance: StoredInstance, only: readonly string[] | null): Promise<readonly string[]> {
    const directory = this.directoryOf(instance);
    const marker = await readMarker(directory);
    const isNew = marker === null ? !instance.made : marker.installed < instance.installed;
    if (isNew) return []; // The pending installation creates the disks anyway.
    const [store, owner] = [this.#storeOf(instance), this.#ownerOf(instance)];
    const existing = await store.list(owner);
    const lost = (await this.#findLostDisks(instance, marker, existing)).filter(
      (uuid) => only?.includes(uuid) !== false,
    );
    await makeHome(directory);
    for (const disk of instance.disks)
      if (lost.includes(disk.uuid))
        await store.ensure(owner, disk, { isNew: !existing.has(disk.uuid), isInUse: false });
    await writeMarker(directory, instance, marker);
    return lost;
  }

  /** Returns the UUIDs of all instances with a local directory on this host. */
  async list(): Promise<readonly string[]> {
    const names = await readdir(this.local).catch(() => []);
    return names.filter(
      (name) => ![RETIRED_DIRECTORY, VOLUMES_DIRECTORY].includes(name) && !name.endsWith(ARRIVING_SUFFIX),
    );
  }

  /** Returns the UUIDs of instances whose disks are only partially received. */
  async listArriving(): Promise<readonly string[]> {
    const names = await readdir(this.local).catch(() => []);
    return names.flatMap((name) =>
      name.endsWith(ARRIVING_SUFFIX) ? [name.slice(0, -ARRIVING_SUFFIX.length)] : [],
    );
  }

  async discardArriving(uuid: string): Promise<void> {
    await WorkloadPath.entry(join(this.local, `${requirePlainUuid(uuid)}${ARRIVING_SUFFIX}`)).remove();
  }

  /** Returns this host's total capacity for disks: free space plus what disks already occupy. */
  async capacityMib(): Promise<number> {
    let { freeBytes: bytes } = await readDiskSpace(this.local);
    const own = (await this.list()).map((uuid) => join(this.local, uuid));
    const volumes = await readdir(join(this.local, VOLUMES_DIRECTORY)).catch(() => []);
    own.push(...volumes.map((id) => join(this.local, VOLUMES_DIRECTORY, id)));
    for (const directory of [...own, ...(await retiredEntries(this.local))]) {
      const names = await readdir(directory).catch(() => []);
      for (const name of names)
        if (name.startsWith(DISK_FILE_PREFIX)) bytes += await allocatedBytesOf(join(directory, name));
    }
    return Math.floor(bytes / MIB);
  }

  /** Returns the space that an instance's disk files occupy, each capped at its configured size. */
  async allocatedDiskBytes(instance: InstanceRef & Pick<Instance, "disks">): Promise<number> {
    const [store, owner] = [this.#stores[diskFormOf(instance)], this.#ownerOf(instance)];
    let bytes = 0;
    for (const { uuid, size } of instance.disks)
      bytes += Math.min(size * MIB, (await store?.allocatedBytes(owner, uuid)) ?? 0);
    return bytes;
  }

  async remove(uuid: string, diskTemplate: DiskTemplate): Promise<void> {
    const owner = this.#ownerOf({ uuid, diskTemplate });
    // Remove the directory last: its presence is the only record that volumes remain to be removed.
    const isKnown = async (): Promise<boolean> => (await this.list()).includes(uuid);
    if (DISK_TEMPLATES[diskTemplate].inVolumes && (this.#stores.volume !== undefined || (await isKnown()))) {
      const store = this.#storeOf({ diskTemplate });
      for (const disk of (await store.list(owner)).keys()) await store.remove(owner, disk);
    }
    await WorkloadPath.entry(owner.directory).remove();
  }

  directoryOf({ uuid, diskTemplate }: Pick<Instance, "uuid" | "diskTemplate">): string {
    const name = requirePlainUuid(uuid);
    if (!DISK_TEMPLATES[diskTemplate].isShared) return join(this.local, name);
    if (this.#shared === null) throw new Error("this host has no shared storage directory");
    return join(this.#shared, name);
  }

  #ownerOf(instance: InstanceRef): DiskOwner {
    return { uuid: instance.uuid, directory: this.directoryOf(instance) };
  }

  #storeOf(instance: Omit<InstanceRef, "uuid">): DiskStore {
    const store = this.#stores[diskFormOf(instance)];
    if (store === undefined) throw new Error("volume_group is not set on this host");
    return store;
  }

  /** Clears the boot disk and the home directory for a reinstall. Resolves with the uuids of the disks that stay. */
  async #retireBootDisk(instance: StoredInstance, { installed }: InstallMarker): Promise<readonly string[]> {
    const [store, owner] = [this.#storeOf(instance), this.#ownerOf(instance)];
    const { directory } = owner;
    const [first] = withoutVolumes(instance.disks);
    await this.#retireDisks({ ...instance, installed }, first ? [first.uuid] : [], [join(directory, HOME)]);
    await pruneRetired(dirname(directory), this.#entriesInUse(), (first?.size ?? 0) * MIB);
    return [...(await store.list(owner)).keys(), ...(await RAW_FILES.list(owner)).keys()];
  }

  /** Moves disks aside, together with `otherPaths` of the instance's directory. */
  async #retireDisks(
    instance: StoredInstance,
    disks: readonly string[],
    otherPaths: readonly string[] = [],
  ): Promise<void> {
    const [store, owner] = [this.#storeOf(instance), this.#ownerOf(instance)];
    const files = disks.flatMap((disk) => [store, RAW_FILES].map((one) => one.pathOf(owner, disk)));
    const present = (await readdir(owner.directory)).map((name) => join(owner.directory, name));
    const paths = present.filter((path) => files.includes(path) || otherPaths.includes(path));
    await this.#moveAside(instance, paths);
    // A logical volume is not a file in the instance's directory, so it is deleted instead of moved aside.
    for (const disk of disks) await store.remove(owner, disk);
  }

  async #moveAside(instance: StoredInstance, paths: readonly string[]): Promise<void> {
    const { name, kind, diskTemplate } = instance;
    const owner = this.#ownerOf(instance);
    const sizes = new Map<string, number>();
    for (const store of [this.#stores.qcow2, RAW_FILES])
      for (const [disk, size] of await store.list(owner))
        if (paths.includes(store.pathOf(owner, disk))) sizes.set(disk, size);
    const isListed = name !== undefined && kind !== undefined && !DISK_TEMPLATES[diskTemplate].inVolumes;
    const hasHome = paths.includes(join(owner.directory, HOME));
    const descriptions = isListed ? describeRetired({ ...instance, name, kind }, sizes, hasHome) : [];
    await retire(dirname(owner.directory), instance, paths, descriptions);
  }

  /** Shared storage may hang, so callers share one pass over it. */
  async #listShared(): Promise<readonly RetainedFiles[]> {
    if (this.#shared === null) return [];
    return (this.#listingShared ??= listRetired(this.#shared).finally(() => (this.#listingShared = null)));
  }

  /**
   * A raw file later replaces its disk (see `importRawFiles`), so it is renamed into place only when complete and
   * synced.
   */
  async #copyToRaw(instance: StoredInstance, disks: readonly string[], signal: AbortSignal): Promise<void> {
    const [store, owner] = [this.#storeOf(instance), this.#ownerOf(instance)];
    if (store.raw === undefined) return;
    const present = await RAW_FILES.list(owner);
    for (const disk of disks.filter((uuid) => !present.has(uuid))) {
      await using scratch = await mkdtempDisposable(join(owner.directory, SCRATCH_PREFIX));
      const copy = rawFileOf(scratch.path, disk);
      await store.raw.write(owner, disk, copy, signal);
      await WorkloadPath.entry(copy).syncFiles();
      await rename(copy, rawFileOf(owner.directory, disk));
    }
  }

  async #ensureExisting(
    instance: StoredInstance,
    marker: InstallMarker | null,
    isInUse: boolean,
    confirm?: Confirm,
  ): Promise<InstancePaths> {
    const { directory } = this.#ownerOf(instance);
    if (marker !== null) return this.#reconcileDisks(instance, marker, isInUse, confirm);
    if (!DISK_TEMPLATES[instance.diskTemplate].hasDisks) return this.pathsOf(instance);
    const lost = instance.disks.map(({ uuid }) => uuid);
    throw new DisksLostError(directory, lost);
  }

  /** Creates, grows and removes an instance's disks. For a new installation (null `marker`), none counts as lost. */
  async #reconcileDisks(
    instance: StoredInstance,
    marker: InstallMarker | null,
    isInUse: boolean,
    confirm?: Confirm,
  ): Promise<InstancePaths> {
    const [store, owner] = [this.#storeOf(instance), this.#ownerOf(instance)];
    const { directory } = owner;
    const existing = await store.list(owner);
    const lost = marker === null ? [] : await this.#findLostDisks(instance, marker, existing);
    if (lost.length > 0) throw new DisksLostError(directory, lost);
    const isDesired = (disk: string): boolean => instance.disks.some(({ uuid }) => uuid === disk);
    const arrived = store.raw === undefined ? [] : (await RAW_FILES.list(owner)).keys();
    const removed = [...existing.keys(), ...arrived].filter((disk) => !isDesired(disk));
    if (removed.length > 0) await confirm?.();
    await makeHome(directory);
    for (const name of await readdir(directory))
      if (name.startsWith(SCRATCH_PREFIX)) await WorkloadPath.entry(join(directory, name)).remove();
    if (removed.length > 0) await this.#retireDisks(instance, removed);
    const imported = isInUse ? [] : await importRawFiles(store, owner, instance.disks);
    for (const disk of instance.disks) {
      const usable = existing.get(disk.uuid);
      if (!imported.includes(disk.uuid) && (usable ?? 0) < Math.max(1, disk.size))
        await store.ensure(owner, disk, { isNew: usable === undefined, isInUse });
    }
    await writeMarker(directory, instance, marker);
    return this.pathsOf(instance);
  }

  /** Finds an instance's lost disks. Without an install marker, all count as lost unless they were never created. */
  async #findLostDisks(
    instance: StoredInstance,
    marker: InstallMarker | null,
    existing: ReadonlyMap<string, number>,
  ): Promise<readonly string[]> {
    const all = instance.disks.map(({ uuid }) => uuid);
    if (marker === null) return instance.made ? all : [];
    const arrived = await RAW_FILES.list(this.#ownerOf(instance));
    return all.filter((uuid) => marker.disks.has(uuid) && !existing.has(uuid) && !arrived.has(uuid));
  }
}

function pathsIn(store: DiskStore, owner: DiskOwner, disks: Instance["disks"]): InstancePaths {
  return {
    home: join(owner.directory, HOME),
    disks: disks.map(({ uuid, size, mount }) => ({
      uuid,
      path: store.pathOf(owner, uuid),
      size,
      ...(mount && { mount }),
    })),
  };
}

/** Converts raw files into disks and returns their UUIDs. Each file is kept until its disk is complete. */
async function importRawFiles(
  store: DiskStore,
  owner: DiskOwner,
  disks: Instance["disks"],
): Promise<readonly string[]> {
  if (store.raw === undefined) return [];
  const imported: string[] = [];
  for (const uuid of (await RAW_FILES.list(owner)).keys()) {
    const [disk, file] = [disks.find((one) => one.uuid === uuid), rawFileOf(owner.directory, uuid)];
    // Skip symlinks, whose targets do not belong to the instance.
    if (disk !== undefined && (await lstat(file)).isFile()) {
      await store.raw.read(owner, disk, file);
      imported.push(uuid);
    }
    await RAW_FILES.remove(owner, uuid);
    // If the raw file reappeared after a power loss, it would overwrite everything the guest has written since.
    await syncDirectory(owner.directory);
  }
  return imported;
}

async function makeHome(directory: string): Promise<void> {
  await makeDirectory(directory, 0o711); // The instance's user must be able to traverse the directory.
  const home = join(directory, HOME);
  await mkdir(home, { recursive: true, mode: 0o700 });
  if (!(await lstat(home)).isDirectory()) throw new Error(`${home} must be a directory, not a symbolic link`);
}
