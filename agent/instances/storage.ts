import { lstat, mkdir, mkdtemp, mkdtempDisposable, readdir, rename } from "node:fs/promises";
import { basename, dirname, join } from "node:path";

import { WorkloadPath } from "#agent/files/workload-path.ts";
import { makeFolder } from "#agent/files/make-folder.ts";
import { spaceUnder } from "#agent/files/space.ts";
import { syncFolder, writeWhole } from "#agent/files/whole-file.ts";
import { DISK_TEMPLATES, formOf, type DiskForm, type DiskTemplate } from "#shared/model/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { pack, type Packing } from "./archive.ts";
import { qcow2Files } from "./disks/qcow2-files.ts";
import { DISK, RAW_FILES, rawFileOf, takenBy } from "./disks/raw-files.ts";
import { pruneRetired, retire, RETIRED, retiredEntries } from "./disks/retired.ts";
import { SCRATCH, type DiskStore, type Holder } from "./disks/store.ts";
import type { Place } from "./drivers/driver.ts";
import { plainUuid } from "./names.ts";

const MIB = 1024 * 1024;
const HOME = "home";
/** Marker file with the disks' installation number (see `Instance`), then one line per created disk. */
const MARK = "installed";

/** Suffix of a directory whose disks are still being received. */
export const ARRIVING = ".arriving";

type Kept = Pick<Instance, "uuid" | "diskTemplate" | "diskFormat">;
type Stored = Kept & Pick<Instance, "disks" | "installed" | "made">;

interface Options {
  /** Directory for instances stored only on this host. */
  readonly local: string;
  /** Directory shared with other hosts, if any. */
  readonly shared: string | null;
  /** Omitted if this host has no volume group. */
  readonly volumes?: DiskStore | undefined;
  /** Aborts long-running operations. */
  readonly stopped?: AbortSignal;
}

/** Called before removing a disk that the instance does not list. Rejects if the instance record is stale. */
type Confirm = () => Promise<void>;

/**
 * Installs a system. Data disks that survive a reinstall appear at `paths` only after `exposeDataDisks`, which may have
 * to copy them.
 */
export type Install = (
  place: Place,
  exposeDataDisks: (signal: AbortSignal) => Promise<void>,
) => Promise<void>;

interface Mark {
  readonly installed: number;
  readonly disks: ReadonlySet<string>;
}

/** Thrown when previously created disks are missing. */
export class DisksLost extends Error {
  /** UUIDs of the missing disks. */
  readonly disks: readonly string[];

  constructor(folder: string, disks: readonly string[]) {
    super(`its disks are missing from ${folder}; bring them back, or have them made anew`);
    this.disks = disks;
  }
}

/** Manages instance directories and which disks they have. A `DiskStore` stores the disks themselves. */
export class Storage {
  readonly local: string;
  readonly #shared: string | null;
  readonly #stores: Readonly<Record<DiskForm, DiskStore | undefined>>;
  #pruningShared: Promise<void> | null = null;

  constructor({ local, shared, volumes, stopped = new AbortController().signal }: Options) {
    this.local = local;
    this.#shared = shared;
    this.#stores = { raw: RAW_FILES, qcow2: qcow2Files(stopped), volume: volumes };
  }

  /**
   * Creates missing disks and grows undersized ones. Rejects with `DisksLostError` if a created disk is gone.
   *
   * @param install Called with raw files for a new installation. The disks count as created once it resolves.
   */
  async make(instance: Stored, install?: Install, confirm?: Confirm): Promise<Place> {
    const { uuid, diskTemplate, disks, installed } = instance;
    const holder = this.#holderOf(instance);
    const mark = await readMark(holder.folder);
    const isNew =
      mark === null ? !instance.made || !DISK_TEMPLATES[diskTemplate].hasDisks : mark.installed < installed;
    if (!isNew) return this.#keep(instance, mark, false, confirm);
    if (mark === null) await this.remove(uuid, diskTemplate);
    const kept = mark === null ? [] : await this.#retireSystem(instance, mark);
    await makeHome(holder.folder);
    if (install !== undefined) {
      for (const disk of disks)
        if (!kept.includes(disk.uuid)) await RAW_FILES.make(holder, disk, { isNew: true, isInUse: false });
      await install(placeIn(RAW_FILES, holder, disks), (signal) => this.#copyToRaw(instance, kept, signal));
    }
    return this.#complete(instance, null, false, confirm);
  }

  /** Moves all files of an instance aside, before `remove` would delete them. */
  async retire(instance: Stored): Promise<void> {
    const folder = this.folderOf(instance);
    if ((await readMark(folder)) === null) return;
    const paths = (await readdir(folder)).map((name) => join(folder, name));
    await retire(dirname(folder), instance, paths);
  }

  /** Deletes the files retained from an instance's earlier reinstalls. */
  async removeRetired(instance: Kept): Promise<void> {
    for (const entry of await retiredEntries(dirname(this.folderOf(instance))))
      if (basename(entry).startsWith(`${instance.uuid}.`)) await WorkloadPath.entry(entry).remove();
  }

  /** Deletes retired files that have expired, or whose space is needed. */
  async prune(): Promise<void> {
    await pruneRetired(this.local);
    // A share may hang, so the caller does not wait for it, and only one pass runs there.
    if (this.#shared !== null && this.#pruningShared === null)
      this.#pruningShared = pruneRetired(this.#shared)
        .catch(() => undefined)
        .finally(() => (this.#pruningShared = null));
  }

  /** Like `ensure`, but for a running instance. */
  async change(instance: Stored, confirm?: Confirm): Promise<Place> {
    const mark = await readMark(this.folderOf(instance));
    if (mark !== null && mark.installed < instance.installed)
      throw new Error("it is to be installed anew; restart it");
    return this.#keep(instance, mark, true, confirm);
  }

  /** Creates empty disks for an incoming live migration. Shared or mirrored disks are in use and left untouched. */
  async await(instance: Stored): Promise<Place> {
    const { isShared, isMirrored } = DISK_TEMPLATES[instance.diskTemplate];
    if (isShared || isMirrored) return this.placeOf(instance);
    await this.remove(instance.uuid, instance.diskTemplate);
    return this.make({ ...instance, made: false });
  }

  placeOf(instance: Stored): Place {
    const form = formOf(instance);
    const place = placeIn(this.#storeOf(instance), this.#holderOf(instance), instance.disks);
    return form === "raw" ? place : { ...place, form };
  }

  /** Streams an instance's directory as an archive with raw disk files. The disks must not be written meanwhile. */
  async pack(instance: Kept, signal: AbortSignal): Promise<Packing> {
    const [store, holder] = [this.#storeOf(instance), this.#holderOf(instance)];
    const { folder } = holder;
    if (store.raw === undefined) return pack(folder);
    const copy = await mkdtemp(join(folder, SCRATCH));
    const remove = (): Promise<void> =>
      WorkloadPath.entry(copy)
        .remove()
        .catch(() => undefined);
    try {
      await mkdir(join(copy, HOME));
      if ((await readMark(folder)) !== null)
        await new WorkloadPath(folder).below(MARK).copyTo(join(copy, MARK));
      const arrived = await RAW_FILES.list(holder);
      for (const disk of arrived.keys())
        await WorkloadPath.entry(rawFileOf(folder, disk)).linkTo(rawFileOf(copy, disk));
      for (const disk of (await store.list(holder)).keys())
        if (!arrived.has(disk)) await store.raw.write(holder, disk, rawFileOf(copy, disk), signal);
      signal.throwIfAborted();
    } catch (error) {
      await remove();
      throw error;
    }
    const packing = pack(copy);
    return { ...packing, isWhole: packing.isWhole.then((isWhole) => remove().then(() => isWhole)) };
  }

  /** Recreates lost disks as empty ones, either all or those in `only`, and returns their UUIDs. */
  async remake(instance: Stored, only: readonly string[] | null): Promise<readonly string[]> {
    const folder = this.folderOf(instance);
    const mark = await readMark(folder);
    const isNew = mark === null ? !instance.made : mark.installed < instance.installed;
    if (isNew) return []; // The pending installation creates the disks anyway.
    const [store, holder] = [this.#storeOf(instance), this.#holderOf(instance)];
    const there = await store.list(holder);
    const lost = (await this.#lostOf(instance, mark, there)).filter((uuid) => only?.includes(uuid) !== false);
    await makeHome(folder);
    for (const disk of instance.disks)
      if (lost.includes(disk.uuid))
        await store.make(holder, disk, { isNew: !there.has(disk.uuid), isInUse: false });
    await writeMark(folder, instance, mark);
    return lost;
  }

  /** Returns the UUIDs of all instances with a local directory on this host. */
  async known(): Promise<readonly string[]> {
    const names = await readdir(this.local).catch(() => []);
    return names.filter((name) => name !== RETIRED && !name.endsWith(ARRIVING));
  }

  /** Returns the UUIDs of instances whose disks are only partially received. */
  async arriving(): Promise<readonly string[]> {
    const names = await readdir(this.local).catch(() => []);
    return names.flatMap((name) => (name.endsWith(ARRIVING) ? [name.slice(0, -ARRIVING.length)] : []));
  }

  /** Removes an instance's partially received disks. */
  async discard(uuid: string): Promise<void> {
    await WorkloadPath.entry(join(this.local, `${plainUuid(uuid)}${ARRIVING}`)).remove();
  }

  /** Returns this host's total capacity for disks: free space plus what disks already occupy. */
  async room(): Promise<number> {
    let { freeBytes: bytes } = await spaceUnder(this.local);
    const own = (await this.known()).map((uuid) => join(this.local, uuid));
    for (const folder of [...own, ...(await retiredEntries(this.local))]) {
      const names = await readdir(folder).catch(() => []);
      for (const name of names) if (name.startsWith(DISK)) bytes += await takenBy(join(folder, name));
    }
    return Math.floor(bytes / MIB);
  }

  /** Returns the space that an instance's disk files occupy, each capped at its configured size. */
  async onDisksOf(instance: Kept & Pick<Instance, "disks">): Promise<number> {
    const [store, holder] = [this.#stores[formOf(instance)], this.#holderOf(instance)];
    let bytes = 0;
    for (const { uuid, size } of instance.disks)
      bytes += Math.min(size * MIB, (await store?.taken(holder, uuid)) ?? 0);
    return bytes;
  }

  async remove(uuid: string, diskTemplate: DiskTemplate): Promise<void> {
    const holder = this.#holderOf({ uuid, diskTemplate });
    // Remove the directory last: its presence is the only record that volumes remain to be removed.
    const isKnown = async (): Promise<boolean> => (await this.known()).includes(uuid);
    if (DISK_TEMPLATES[diskTemplate].inVolumes && (this.#stores.volume !== undefined || (await isKnown()))) {
      const store = this.#storeOf({ diskTemplate });
      for (const disk of (await store.list(holder)).keys()) await store.remove(holder, disk);
    }
    await WorkloadPath.entry(holder.folder).remove();
  }

  folderOf({ uuid, diskTemplate }: Pick<Instance, "uuid" | "diskTemplate">): string {
    const name = plainUuid(uuid);
    if (!DISK_TEMPLATES[diskTemplate].isShared) return join(this.local, name);
    if (this.#shared === null) throw new Error("this host has no shared folder");
    return join(this.#shared, name);
  }

  #holderOf(instance: Kept): Holder {
    return { uuid: instance.uuid, folder: this.folderOf(instance) };
  }

  #storeOf(instance: Omit<Kept, "uuid">): DiskStore {
    const store = this.#stores[formOf(instance)];
    if (store === undefined) throw new Error("this host's settings name no volume_group");
    return store;
  }

  /** Clears the first disk and the home directory for a reinstall. Resolves with the uuids of the data disks, which stay. */
  async #retireSystem(instance: Stored, { installed }: Mark): Promise<readonly string[]> {
    const [store, holder] = [this.#storeOf(instance), this.#holderOf(instance)];
    const { uuid, folder } = holder;
    const [first] = instance.disks;
    const files = first === undefined ? [] : [store, RAW_FILES].map((one) => one.pathOf(holder, first.uuid));
    const paths = (await readdir(folder)).map((name) => join(folder, name));
    const system = paths.filter((path) => path === join(folder, HOME) || files.includes(path));
    await retire(dirname(folder), { uuid, installed }, system);
    // A logical volume is not a file in the directory, so it cannot be retired.
    if (first !== undefined) await store.remove(holder, first.uuid);
    await pruneRetired(dirname(folder), (first?.size ?? 0) * MIB);
    return [...(await store.list(holder)).keys(), ...(await RAW_FILES.list(holder)).keys()];
  }

  /**
   * A raw file later replaces its disk (see `importRawFiles`), so it is renamed into place only when complete and
   * synced.
   */
  async #copyToRaw(instance: Stored, disks: readonly string[], signal: AbortSignal): Promise<void> {
    const [store, holder] = [this.#storeOf(instance), this.#holderOf(instance)];
    if (store.raw === undefined) return;
    const present = await RAW_FILES.list(holder);
    for (const disk of disks.filter((uuid) => !present.has(uuid))) {
      await using scratch = await mkdtempDisposable(join(holder.folder, SCRATCH));
      const copy = rawFileOf(scratch.path, disk);
      await store.raw.write(holder, disk, copy, signal);
      await WorkloadPath.entry(copy).syncFiles();
      await rename(copy, rawFileOf(holder.folder, disk));
    }
  }

  /** Reconciles the disks of an instance that is already installed. */
  async #keep(instance: Stored, mark: Mark | null, isInUse: boolean, confirm?: Confirm): Promise<Place> {
    const { folder } = this.#holderOf(instance);
    if (mark !== null) return this.#complete(instance, mark, isInUse, confirm);
    if (!DISK_TEMPLATES[instance.diskTemplate].hasDisks) return this.placeOf(instance);
    throw new DisksLost(
      folder,
      instance.disks.map(({ uuid }) => uuid),
    );
  }

  /** @param marker Null for a new installation, whose missing disks do not count as lost. */
  async #complete(instance: Stored, mark: Mark | null, isInUse: boolean, confirm?: Confirm): Promise<Place> {
    const [store, holder] = [this.#storeOf(instance), this.#holderOf(instance)];
    const { folder } = holder;
    const there = await store.list(holder);
    const lost = mark === null ? [] : await this.#lostOf(instance, mark, there);
    if (lost.length > 0) throw new DisksLost(folder, lost);
    const isWanted = (disk: string): boolean => instance.disks.some(({ uuid }) => uuid === disk);
    const arrived = store.raw === undefined ? [] : (await RAW_FILES.list(holder)).keys();
    if (![...there.keys(), ...arrived].every(isWanted)) await confirm?.();
    await makeHome(folder);
    for (const name of await readdir(folder))
      if (name.startsWith(SCRATCH)) await WorkloadPath.entry(join(folder, name)).remove();
    for (const disk of there.keys()) if (!isWanted(disk)) await store.remove(holder, disk);
    const taken = isInUse ? [] : await takeIn(store, holder, instance.disks);
    for (const disk of instance.disks) {
      const usable = there.get(disk.uuid);
      if (!taken.includes(disk.uuid) && (usable ?? 0) < Math.max(1, disk.size))
        await store.make(holder, disk, { isNew: usable === undefined, isInUse });
    }
    await writeMark(folder, instance, mark);
    return this.placeOf(instance);
  }

  /**
   * Without a marker file, all disks count as lost unless they were never created.
   *
   * @param existing The disks in the instance's store.
   */
  async #lostOf(
    instance: Stored,
    mark: Mark | null,
    there: ReadonlyMap<string, number>,
  ): Promise<readonly string[]> {
    const all = instance.disks.map(({ uuid }) => uuid);
    if (mark === null) return instance.made ? all : [];
    const arrived = await RAW_FILES.list(this.#holderOf(instance));
    return all.filter((uuid) => mark.disks.has(uuid) && !there.has(uuid) && !arrived.has(uuid));
  }
}

function placeIn(store: DiskStore, holder: Holder, disks: Instance["disks"]): Place {
  return {
    home: join(holder.folder, HOME),
    disks: disks.map(({ uuid, size }) => ({ uuid, path: store.pathOf(holder, uuid), size })),
  };
}

/**
 * Converts installed or received raw files into disks and returns their UUIDs. Each file is kept until its disk is
 * complete.
 */
async function takeIn(
  store: DiskStore,
  holder: Holder,
  disks: Instance["disks"],
): Promise<readonly string[]> {
  if (store.raw === undefined) return [];
  const taken: string[] = [];
  for (const uuid of (await RAW_FILES.list(holder)).keys()) {
    const [disk, file] = [disks.find((one) => one.uuid === uuid), rawFileOf(holder.folder, uuid)];
    // Skip symlinks, whose targets do not belong to the instance.
    if (disk !== undefined && (await lstat(file)).isFile()) {
      await store.raw.read(holder, disk, file);
      taken.push(uuid);
    }
    await RAW_FILES.remove(holder, uuid);
    // If the raw file reappeared after a power loss, it would overwrite everything the guest has written since.
    await syncFolder(holder.folder);
  }
  return taken;
}

/** Renames received disk files to the instance's disk UUIDs. `before` lists the original UUIDs in the same order. */
export async function renameDisks(
  folder: string,
  disks: Instance["disks"],
  before: readonly string[],
): Promise<void> {
  for (const [i, { uuid, size }] of disks.entries()) {
    const had = before[i];
    if (had === undefined) continue;
    const bytes = (await lstat(rawFileOf(folder, had))).size;
    if (bytes > size * MIB)
      throw new Error(`disk ${i} has ${Math.ceil(bytes / MIB)} MiB, and needs as much room`);
    await rename(rawFileOf(folder, had), rawFileOf(folder, uuid));
  }
}

/** Replaces an instance's directory with a received one. */
export async function adopt(
  arrived: string,
  folder: string,
  { disks, installed }: Pick<Instance, "disks" | "installed">,
): Promise<void> {
  await WorkloadPath.entry(join(arrived, MARK)).remove();
  await writeMark(arrived, { disks, installed }, null);
  await WorkloadPath.entry(folder).remove();
  await rename(arrived, folder);
  await syncFolder(dirname(folder));
}

async function makeHome(folder: string): Promise<void> {
  await makeFolder(folder, 0o711); // The instance's user must be able to traverse the directory.
  const home = join(folder, HOME);
  await mkdir(home, { recursive: true, mode: 0o700 });
  if (!(await lstat(home)).isDirectory()) throw new Error(`${home} is a link, and has to be a folder`);
}

async function readMark(folder: string): Promise<Mark | null> {
  const text = await new WorkloadPath(folder)
    .below(MARK)
    .readText()
    .catch(() => null);
  if (text === null) return null;
  const [installed, ...disks] = text.trimEnd().split("\n");
  return { installed: Number(installed), disks: new Set(disks) };
}

async function writeMark(
  folder: string,
  { disks, installed }: Pick<Instance, "disks" | "installed">,
  before: Mark | null,
): Promise<void> {
  const newest = Math.max(before?.installed ?? 0, installed);
  const isSame =
    before?.installed === newest &&
    before.disks.size === disks.length &&
    disks.every(({ uuid }) => before.disks.has(uuid));
  if (isSame) return;
  const lines = [newest, ...disks.map(({ uuid }) => uuid)];
  await writeWhole(join(folder, MARK), lines.map((line) => `${line}\n`).join(""), 0o600);
}
