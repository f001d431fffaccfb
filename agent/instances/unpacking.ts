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
/** Free space is checked each time this many bytes have been written. */
const LOOK_BYTES = 32 * MIB;
/** Files allowed outside the instance's home directory: disks and their metadata. */
const FILES = /^(?:disk-[\w-]{1,128}|installed|instance\.json)$/;
const HOME = "home";

interface Options {
  /** Maximum size of a disk, in MiB. */
  readonly diskMax: number;
  /** Owner of the extracted home directory and its contents. Null for the agent's user. */
  readonly owner?: SystemUser | null;
  /**
   * Whether to keep symlinks that point outside the home directory. Within a cluster the program could create them here
   * anyway; from another cluster they would expose this host's files.
   */
  readonly keepsLinks: boolean;
  /** Overrides the free-space query. */
  readonly space?: typeof spaceUnder;
}

/**
 * Extracts an instance's directory from an archive, only at expected paths and with this host's modes and owners.
 * Symlinks are created last, so nothing is ever written through one.
 */
export class Unpacking implements AsyncDisposable {
  readonly #folder: string;
  readonly #options: Options;
  readonly #input = new PassThrough();
  readonly #over: Promise<void>;
  #links: Pick<Entry, "path" | "target">[] = [];
  #leftOut: string[] = [];
  #entries = 0;
  /** Bytes that may be written before the next free-space check. */
  #credit = 0;

  private constructor(folder: string, options: Options) {
    this.#folder = folder;
    this.#options = options;
    this.#over = this.#unpack().catch((error: unknown) => {
      this.#input.destroy();
      if (error instanceof AppError) throw error;
      throw new Error("the disks that came from elsewhere cannot be written", { cause: error });
    });
    this.#over.catch(() => undefined); // Errors surface through `write` and `finish`.
    this.#input.on("error", () => undefined);
  }

  /** Starts extracting into a directory, which is emptied first. */
  static async into(folder: string, options: Options): Promise<Unpacking> {
    await rm(folder, { recursive: true, force: true });
    await mkdir(folder, { recursive: true, mode: 0o711 });
    return new Unpacking(folder, options);
  }

  /** Rejects with `change_refused` if the archive is invalid or this host lacks the space. */
  async write(piece: Uint8Array): Promise<void> {
    if (this.#input.destroyed) return this.#over;
    if (!this.#input.write(piece)) await Promise.race([once(this.#input, "drain"), this.#over]);
  }

  /** Syncs everything to disk and returns the symlinks skipped for pointing outside the home directory. */
  async finish(): Promise<readonly string[]> {
    this.#input.end();
    await this.#over;
    // Sync now, because the sender may delete its copy afterwards.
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
      // No symlink has been created yet, so none can be posing as a parent directory.
      if (!(await lstat(this.#at(dirname(path)))).isDirectory()) throw refused(`${path} is in no folder`);
      this.#links.push(entry);
    }
  }

  async #write({ path, mode, size, changedAt }: Entry, archive: TarReader): Promise<void> {
    // Only the owner's execute bit is taken from the archive.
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

  /** Rejects if writing these bytes would leave too little free space. */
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

/** Returns the normalized path, or null if it is not part of an instance. Throws on path traversal. */
function pathIn(text: string): string | null {
  const names = text.split("/").filter((name) => name !== "" && name !== ".");
  if (text.startsWith("/") || names.includes("..")) throw refused(`a file in it is called ${text}`);
  const path = names.join("/");
  return names[0] === HOME || FILES.test(path) ? path : null;
}

/**
 * Allows `..` only at the start of a symlink target, where it passes through real directories. Any symlinks further
 * down obey the same rule.
 */
function staysIn(path: string, target: string): boolean {
  const names = target.split("/").filter((name) => name !== "" && name !== ".");
  const down = names.findIndex((name) => name !== "..");
  if (target.startsWith("/") || (down !== -1 && names.includes("..", down))) return false;
  return `${join(dirname(path), target)}/`.startsWith(`${HOME}/`);
}

function refused(reason: string): AppError {
  return new AppError("change_refused", { what: "take the disks of an instance", reason });
}
