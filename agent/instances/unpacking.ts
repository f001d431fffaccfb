import { once } from "node:events";
// oxlint-disable-next-line no-restricted-imports -- no instance runs in an arriving directory
import { lchown, link, lstat, mkdir, open, rm, symlink } from "node:fs/promises";
import { dirname, join } from "node:path/posix";
import { PassThrough } from "node:stream";

import { spaceUnder } from "#agent/files/space.ts";
import { runTool } from "#agent/programs/tool.ts";
import type { SystemUser } from "#agent/supervision/users.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { INSTANCE_FILES_MAX, ROOM_LEFT_BYTES, ROOM_LEFT_SHARE } from "#shared/lib/limits.ts";
import { TarReader, type Entry } from "./tar.ts";

const MIB = 1024 * 1024;
/** How often it is looked how much room is left: after so many bytes. */
const LOOK_BYTES = 32 * MIB;
/** What an instance has beside its home: disks, and files that say what they are. */
const FILES = /^(?:disk-[\w-]{1,128}|installed|instance\.json)$/;
const HOME = "home";

interface Options {
  /** Largest that a disk may be. MiB. */
  readonly diskMax: number;
  /** Whose all in its home becomes; null: the agent's own user's. */
  readonly owner?: SystemUser | null;
  /**
   * Whether links in its home that lead out of it are kept. Within a cluster they are what its program has made there, and could make here as well;
   * from elsewhere they would lead it to what is this host's.
   */
  readonly keepsLinks: boolean;
  /** How much room there is; left out: as the system says. */
  readonly space?: typeof spaceUnder;
}

/**
 * Writes the folder of an instance out of an archive. Only plain files and folders are made while it comes, where an instance has some, with modes and
 * owners of this host; links in its home come last, so that nothing is ever written through one.
 */
export class Unpacking implements AsyncDisposable {
  readonly #folder: string;
  readonly #options: Options;
  readonly #input = new PassThrough();
  readonly #over: Promise<void>;
  #links: Pick<Entry, "path" | "target">[] = [];
  #leftOut: string[] = [];
  #entries = 0;
  /** Bytes that may be written before the next look. */
  #credit = 0;

  private constructor(folder: string, options: Options) {
    this.#folder = folder;
    this.#options = options;
    this.#over = this.#unpack().catch((error: unknown) => {
      this.#input.destroy();
      if (error instanceof AppError) throw error;
      throw new Error("the disks that came from elsewhere cannot be written", { cause: error });
    });
    this.#over.catch(() => undefined); // Whoever writes hears of it.
    this.#input.on("error", () => undefined);
  }

  /** The folder is made anew. */
  static async into(folder: string, options: Options): Promise<Unpacking> {
    await rm(folder, { recursive: true, force: true });
    await mkdir(folder, { recursive: true, mode: 0o711 });
    return new Unpacking(folder, options);
  }

  /** Rejects with change_refused when it is no such archive, or this host has no room for it. */
  async write(piece: Uint8Array): Promise<void> {
    if (this.#input.destroyed) return this.#over;
    if (!this.#input.write(piece)) await Promise.race([once(this.#input, "drain"), this.#over]);
  }

  /** Resolves once everything is on the disk: with the links that were left out, as they lead out of its home. */
  async finish(): Promise<readonly string[]> {
    this.#input.end();
    await this.#over;
    // Whoever had it may remove it now.
    await runTool([
      "find",
      this.#folder,
      "(",
      "-type",
      "f",
      "-o",
      "-type",
      "d",
      ")",
      "-exec",
      "sync",
      "{}",
      "+",
    ]);
    return this.#leftOut;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#input.destroy();
    await this.#over.catch(() => undefined);
  }

  async #unpack(): Promise<void> {
    const archive = new TarReader(this.#input);
    for (let entry = await archive.next(); entry !== null; entry = await archive.next()) {
      this.#entries += 1;
      if (this.#entries > INSTANCE_FILES_MAX) throw refused(`it has more than ${INSTANCE_FILES_MAX} files`);
      const path = pathIn(entry.path);
      if (path !== null) await this.#make({ ...entry, path }, archive);
    }
    await archive.drain();
    for (const one of this.#links) await this.#link(one);
  }

  async #make(entry: Entry, archive: TarReader): Promise<void> {
    const { kind, path, size } = entry;
    if (!path.startsWith(`${HOME}/`)) {
      if (kind !== (path === HOME ? "folder" : "file")) throw refused(`${path} is no plain file or folder`);
      const most = path.startsWith("disk-") ? this.#options.diskMax : 1;
      if (size > most * MIB)
        throw refused(`${path} has ${Math.ceil(size / MIB)} MiB, and ${most} are awaited`);
    }
    if (kind === "file") return this.#write(entry, archive);
    await this.#spend(0);
    if (kind === "folder") {
      await mkdir(this.#at(path), { mode: 0o700 });
      await this.#give(path);
    } else if (kind === "twin") {
      const first = pathIn(entry.target) ?? "";
      if (!first.startsWith(`${HOME}/`))
        throw refused(`${path} is another name of something outside its home`);
      await link(this.#at(first), this.#at(path));
    } else if (kind === "link") {
      // No link is there yet, so none can have taken the place of a folder.
      if (!(await lstat(this.#at(dirname(path)))).isDirectory()) throw refused(`${path} is in no folder`);
      this.#links.push(entry);
    }
  }

  async #write({ path, mode, size, changedAt }: Entry, archive: TarReader): Promise<void> {
    // What its owner may run stays a program.
    await using file = await open(this.#at(path), "wx", 0o600 | (mode & 0o100));
    for await (const { at, bytes } of archive.content()) {
      await this.#spend(bytes.length);
      for (let done = 0; done < bytes.length;)
        done += (await file.write(bytes, done, bytes.length - done, at + done)).bytesWritten;
    }
    await file.truncate(size);
    await file.utimes(changedAt, changedAt);
    await this.#give(path);
  }

  async #link({ path, target }: Pick<Entry, "path" | "target">): Promise<void> {
    if (!this.#options.keepsLinks && !staysIn(path, target)) {
      this.#leftOut.push(path);
      return;
    }
    await symlink(Buffer.from(target, "latin1"), this.#at(path));
    await this.#give(path);
  }

  async #give(path: string): Promise<void> {
    const { owner = null } = this.#options;
    if (owner !== null && path.startsWith(HOME)) await lchown(this.#at(path), owner.uid, owner.gid);
  }

  /** Rejects when no more may be written here. */
  async #spend(bytes: number): Promise<void> {
    this.#credit -= bytes;
    if (this.#credit > 0) return;
    const { space = spaceUnder } = this.#options;
    const { freeBytes, totalBytes, hasFreeFiles } = await space(this.#folder);
    const left = Math.min(totalBytes * ROOM_LEFT_SHARE, ROOM_LEFT_BYTES);
    if (freeBytes - bytes < left || !hasFreeFiles) throw refused("this host has no room for all of it");
    this.#credit = LOOK_BYTES;
  }

  #at(path: string): Buffer {
    return Buffer.concat([Buffer.from(`${this.#folder}/`), Buffer.from(path, "latin1")]);
  }
}

/** A path without detours; null: an instance has nothing there. Throws when it leads out. */
function pathIn(text: string): string | null {
  const names = text.split("/").filter((name) => name !== "" && name !== ".");
  if (text.startsWith("/") || names.includes("..")) throw refused(`a file in it is called ${text}`);
  const path = names.join("/");
  return names[0] === HOME || FILES.test(path) ? path : null;
}

/** Up only at first, where each step is a folder; then down, where each link obeys this, too. */
function staysIn(path: string, target: string): boolean {
  const names = target.split("/").filter((name) => name !== "" && name !== ".");
  const down = names.findIndex((name) => name !== "..");
  if (target.startsWith("/") || (down !== -1 && names.includes("..", down))) return false;
  return `${join(dirname(path), target)}/`.startsWith(`${HOME}/`);
}

function refused(reason: string): AppError {
  return new AppError("change_refused", { what: "take the disks of an instance", reason });
}
