import { constants, lstat, mkdir, open, readdir, readFile, rename, rm } from "node:fs/promises";
import { dirname, join } from "node:path";

import { makeFolder } from "#agent/files/make-folder.ts";
import { spaceUnder } from "#agent/files/space.ts";
import { syncFolder, writeWhole } from "#agent/files/whole-file.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { DISK_TEMPLATES, type DiskTemplate } from "#shared/model/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Place } from "./drivers/driver.ts";
import { isPlainUuid } from "./names.ts";

const MIB = 1024 * 1024;
/** Of a block, as files are measured. Bytes. */
const BLOCK_BYTES = 512;
const DISK = "disk-";
const HOME = "home";
/** Says of which installation the disks are (see Instance), and which ones were made: a line for each. */
const MARK = "installed";

/** At the end of a folder's name: disks that are still on their way here. */
export const ARRIVING = ".arriving";

type Stored = Pick<Instance, "uuid" | "diskTemplate" | "disks" | "installed" | "made">;

interface Mark {
  readonly installed: number;
  readonly disks: ReadonlySet<string>;
}

/** Disks that were there are missing. */
export class DisksLost extends Error {
  /** Their uuids. */
  readonly disks: readonly string[];

  constructor(folder: string, disks: readonly string[]) {
    super(`its disks are missing from ${folder}; bring them back, or have them made anew`);
    this.disks = disks;
  }
}

/**
 * The folders and disks of instances. A disk is a file, which takes room as it fills.
 */
export class Storage {
  /** Where this host keeps what no other one has. */
  readonly local: string;
  readonly #shared: string | null;

  /** @param options `shared`: a folder that other hosts have, too */
  constructor(options: { readonly local: string; readonly shared: string | null }) {
    this.local = options.local;
    this.#shared = options.shared;
  }

  /**
   * Makes what is missing, and makes disks as large as they are to be. Rejects with DisksLost when what was there is gone.
   *
   * @param install is called when all of them are new; they count as made once it has resolved
   */
  async make(instance: Stored, install?: (place: Place) => Promise<void>): Promise<Place> {
    const { diskTemplate, disks, installed, made } = instance;
    const folder = this.folderOf(instance);
    const mark = await readMark(folder);
    const lost = await this.#lostOf(instance, mark);
    const isGone = mark === null && made && DISK_TEMPLATES[diskTemplate].hasDisks;
    if (isGone || lost.length > 0) throw new DisksLost(folder, lost);
    const isNew = mark === null || mark.installed < installed;
    if (isNew) await rm(folder, { recursive: true, force: true });
    await makeHome(folder);
    const wanted = new Set(disks.map((disk) => fileOf(disk.uuid)));
    for (const name of await readdir(folder))
      if (name.startsWith(DISK) && !wanted.has(name)) await rm(join(folder, name));
    const known = isNew ? new Set() : mark.disks;
    for (const { uuid, size } of disks) {
      const path = join(folder, fileOf(uuid));
      // One that goes just now is lost, too: nobody gets an empty one in its place unasked.
      if (!(await grow(path, size * MIB, !known.has(uuid)))) throw new DisksLost(folder, [uuid]);
    }
    const place = this.placeOf(instance);
    if (isNew) await install?.(place);
    await writeMark(folder, instance, mark);
    return place;
  }

  /** For one that comes while it runs: empty disks to copy its own to; or those that it is writing to, which are left alone. */
  async await(instance: Stored): Promise<Place> {
    const { isShared, isMirrored } = DISK_TEMPLATES[instance.diskTemplate];
    if (isShared || isMirrored) return this.placeOf(instance);
    await this.remove(instance.uuid, instance.diskTemplate);
    return this.make({ ...instance, made: false });
  }

  placeOf(instance: Stored): Place {
    const folder = this.folderOf(instance);
    const disks = instance.disks.map(({ uuid, size }) => ({ uuid, path: join(folder, fileOf(uuid)), size }));
    return { home: join(folder, HOME), disks };
  }

  /** Makes disks that are lost anew, empty: all of them, or those that are named. Resolves with the uuids of those that it has made. */
  async remake(instance: Stored, only: readonly string[] | null): Promise<readonly string[]> {
    const folder = this.folderOf(instance);
    const mark = await readMark(folder);
    const isNew = mark === null ? !instance.made : mark.installed < instance.installed;
    if (isNew) return []; // They will be made anyhow.
    const lost = (await this.#lostOf(instance, mark)).filter((uuid) => only?.includes(uuid) !== false);
    await makeHome(folder);
    for (const { uuid, size } of instance.disks)
      if (lost.includes(uuid)) await grow(join(folder, fileOf(uuid)), size * MIB, true);
    await writeMark(folder, instance, mark);
    return lost;
  }

  /** Uuids of all instances of which this host has a folder of its own. */
  async known(): Promise<readonly string[]> {
    const names = await readdir(this.local).catch(() => []);
    return names.filter((name) => !name.endsWith(ARRIVING));
  }

  /** Uuids of those whose disks have not all come. */
  async arriving(): Promise<readonly string[]> {
    const names = await readdir(this.local).catch(() => []);
    return names.flatMap((name) => (name.endsWith(ARRIVING) ? [name.slice(0, -ARRIVING.length)] : []));
  }

  /** Removes what has come of its disks. */
  async discard(uuid: string): Promise<void> {
    await rm(join(this.local, `${plain(uuid)}${ARRIVING}`), { recursive: true, force: true });
  }

  /** What disks may take on this host together: what is free, and what they take already. MiB. */
  async room(): Promise<number> {
    let { freeBytes: bytes } = await spaceUnder(this.local);
    for (const uuid of await this.known()) {
      const names = await readdir(join(this.local, uuid)).catch(() => []);
      for (const name of names)
        if (name.startsWith(DISK)) bytes += await takenBy(join(this.local, uuid, name));
    }
    return Math.floor(bytes / MIB);
  }

  /** What an instance has on its disks of what these may take. Bytes. */
  async onDisksOf(instance: Pick<Instance, "uuid" | "diskTemplate" | "disks">): Promise<number> {
    let bytes = 0;
    for (const { uuid, size } of instance.disks)
      bytes += Math.min(size * MIB, await takenBy(join(this.folderOf(instance), fileOf(uuid))));
    return bytes;
  }

  async remove(uuid: string, diskTemplate: DiskTemplate): Promise<void> {
    await rm(this.folderOf({ uuid, diskTemplate }), { recursive: true, force: true });
  }

  folderOf({ uuid, diskTemplate }: Pick<Instance, "uuid" | "diskTemplate">): string {
    const name = plain(uuid);
    if (!DISK_TEMPLATES[diskTemplate].isShared) return join(this.local, name);
    if (this.#shared === null) throw new Error("this host has no shared folder");
    return join(this.#shared, name);
  }

  /** Without its mark all of an instance is lost, unless it was never made. */
  async #lostOf(instance: Stored, mark: Mark | null): Promise<readonly string[]> {
    const { disks, installed, made } = instance;
    if (mark === null) return made ? disks.map(({ uuid }) => uuid) : [];
    if (mark.installed < installed) return [];
    const names = await readdir(this.folderOf(instance));
    const gone = disks.filter(({ uuid }) => mark.disks.has(uuid) && !names.includes(`${DISK}${uuid}`));
    return gone.map(({ uuid }) => uuid);
  }
}

/** Gives disks in a folder that came from somewhere else the names of an instance's own; `before` has those of there, in the same order. */
export async function renameDisks(
  folder: string,
  disks: Instance["disks"],
  before: readonly string[],
): Promise<void> {
  for (const [i, { uuid, size }] of disks.entries()) {
    const had = before[i];
    if (had === undefined) continue;
    const bytes = (await lstat(join(folder, fileOf(had)))).size;
    if (bytes > size * MIB)
      throw new Error(`disk ${i} has ${Math.ceil(bytes / MIB)} MiB, and needs as much room`);
    await rename(join(folder, fileOf(had)), join(folder, fileOf(uuid)));
  }
}

/** Puts such a folder in the place of an instance's own. */
export async function adopt(
  arrived: string,
  folder: string,
  { disks, installed }: Pick<Instance, "disks" | "installed">,
): Promise<void> {
  await rm(join(arrived, MARK), { force: true });
  await writeMark(arrived, { disks, installed }, null);
  await rm(folder, { recursive: true, force: true });
  await rename(arrived, folder);
  await syncFolder(dirname(folder));
}

/** The uuid, which is about to be part of a path. */
function plain(uuid: string): string {
  if (!isPlainUuid(uuid)) throw new AppError("bad_request", { field: "uuid", rule: "is malformed" });
  return uuid;
}

function fileOf(disk: string): string {
  return `${DISK}${plain(disk)}`;
}

async function makeHome(folder: string): Promise<void> {
  await makeFolder(folder, 0o711); // Its user has to get through.
  const home = join(folder, HOME);
  await mkdir(home, { recursive: true, mode: 0o700 });
  if (!(await lstat(home)).isDirectory()) throw new Error(`${home} is a link, and has to be a folder`);
}

async function readMark(folder: string): Promise<Mark | null> {
  const text = await readFile(join(folder, MARK), "utf8").catch(() => null);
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

/** What a file with holes in it takes. Bytes. */
function takenBy(path: string): Promise<number> {
  return lstat(path).then(
    ({ blocks }) => blocks * BLOCK_BYTES,
    () => 0,
  );
}

/** Resolves with false where there is no such file, and none is to be made. */
async function grow(path: string, bytes: number, makes: boolean): Promise<boolean> {
  const size = await lstat(path).then(
    (found) => found.size,
    () => -1,
  );
  if (size === -1 && !makes) return false;
  if (size >= bytes) return true;
  // Never a link: the file that it leads to is none of the instance's.
  const { O_WRONLY, O_CREAT, O_NOFOLLOW } = constants;
  await using file = await open(path, O_WRONLY | (makes ? O_CREAT : 0) | O_NOFOLLOW, 0o600);
  await file.truncate(bytes);
  return true;
}
