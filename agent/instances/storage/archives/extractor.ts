import { once } from "node:events";
// oxlint-disable-next-line no-restricted-imports -- no instance runs in an arriving directory
import { lchown, link, lstat, mkdir, open, rm, symlink } from "node:fs/promises";
import { dirname, join } from "node:path/posix";
import { PassThrough } from "node:stream";

import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import type { SystemUser } from "#agent/host/supervision/run-as-user.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { INSTANCE_FILES_MAX, IMPORT_RESERVE_BYTES, IMPORT_RESERVE_RATIO } from "#shared/lib/limits.ts";
import { TarReader, type TarEntry } from "./tar-reader.ts";

const MIB = 1024 * 1024;
/** Free disk space is checked each time this many bytes have been extracted. */
const SPACE_CHECK_BYTES = 32 * MIB;
/** Files allowed outside the instance's home directory: disks and their metadata. */
const TOP_LEVEL_FILES = /^(?:disk-[\w-]{1,128}|installed|instance\.json)$/;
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
  readonly space?: typeof readDiskSpace;
}

/**
 * Extracts an instance's directory from an archive, only at expected paths and with this host's modes and owners.
 * Symlinks are created last, so nothing is ever written through one.
 */
export class ArchiveExtractor implements AsyncDisposable {
  readonly #directory: string;
  readonly #options: Options;
  readonly #input = new PassThrough();
  readonly #completion: Promise<void>;
  #links: Pick<TarEntry, "path" | "target">[] = [];
  #skippedLinks: string[] = [];
  #entries = 0;
  #bytesUntilSpaceCheck = 0;

  private constructor(directory: string, options: Options) {
    this.#directory = directory;
    this.#options = options;
    this.#completion = this.#unpack().catch((error: unknown) => {
      this.#input.destroy();
      if (error instanceof AppError) throw error;
      throw new Error("the received disks cannot be written", { cause: error });
    });
    this.#completion.catch(() => undefined); // Extraction errors surface through `write` and `finish`.
    this.#input.on("error", () => undefined);
  }

  /** Starts extracting an instance's archive into a directory, which is emptied first. */
  static async into(directory: string, options: Options): Promise<ArchiveExtractor> {
    await rm(directory, { recursive: true, force: true });
    await mkdir(directory, { recursive: true, mode: 0o711 });
    return new ArchiveExtractor(directory, options);
  }

  /** Extracts a chunk of the archive. Rejects with `change_refused` if it is invalid or this host lacks space. */
  async write(chunk: Uint8Array): Promise<void> {
    if (this.#input.destroyed) return this.#completion;
    if (!this.#input.write(chunk)) await Promise.race([once(this.#input, "drain"), this.#completion]);
  }

  /** Syncs everything to disk and returns the symlinks skipped for pointing outside the home directory. */
  async finish(): Promise<readonly string[]> {
    this.#input.end();
    await this.#completion;
    // Sync the extracted files to disk now, because the sender may delete its copy afterwards.
    const filesAndDirectories = ["(", "-type", "f", "-o", "-type", "d", ")"];
    await runTool(["find", this.#directory, ...filesAndDirectories, "-exec", "sync", "{}", "+"]);
    return this.#skippedLinks;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#input.destroy();
    await this.#completion.catch(() => undefined);
  }

  async #unpack(): Promise<void> {
    const archive = new TarReader(this.#input);
    for (let entry = await archive.next(); entry !== null; entry = await archive.next()) {
      this.#entries += 1;
      if (this.#entries > INSTANCE_FILES_MAX)
        throw refused(`the archive has more than ${INSTANCE_FILES_MAX} files`);
      const path = normalizeEntryPath(entry.path);
      if (path !== null) await this.#extractEntry({ ...entry, path }, archive);
    }
    await archive.drain();
    for (const one of this.#links) await this.#link(one);
  }

  async #extractEntry(entry: TarEntry, archive: TarReader): Promise<void> {
    const { kind, path, size } = entry;
    if (!path.startsWith(`${HOME}/`)) {
      if (kind !== (path === HOME ? "folder" : "file"))
        throw refused(`${path} is not a regular file or directory`);
      const limitMib = path.startsWith("disk-") ? this.#options.diskMax : 1;
      if (size > limitMib * MIB)
        throw refused(`${path} is ${Math.ceil(size / MIB)} MiB; the limit is ${limitMib} MiB`);
    }
    if (kind === "file") return this.#write(entry, archive);
    await this.#requireSpace(0);
    if (kind === "folder") {
      await mkdir(this.#resolve(path), { mode: 0o700 });
      await this.#chown(path);
    } else if (kind === "twin") {
      const first = normalizeEntryPath(entry.target) ?? "";
      if (!first.startsWith(`${HOME}/`))
        throw refused(`${path} is a hard link to a file outside the instance's home directory`);
      await link(this.#resolve(first), this.#resolve(path));
    } else if (kind === "link") {
      // No symlink has been created yet, so none can be posing as a parent directory.
      if (!(await lstat(this.#resolve(dirname(path)))).isDirectory())
        throw refused(`the parent of ${path} is not a directory`);
      this.#links.push(entry);
    }
  }

  async #write({ path, mode, size, changedAt }: TarEntry, archive: TarReader): Promise<void> {
    // Only the owner's execute bit is taken from the archive.
    await using file = await open(this.#resolve(path), "wx", 0o600 | (mode & 0o100));
    for await (const { at, bytes } of archive.content()) {
      await this.#requireSpace(bytes.length);
      for (let done = 0; done < bytes.length;)
        done += (await file.write(bytes, done, bytes.length - done, at + done)).bytesWritten;
    }
    await file.truncate(size);
    await file.utimes(changedAt, changedAt);
    await this.#chown(path);
  }

  async #link({ path, target }: Pick<TarEntry, "path" | "target">): Promise<void> {
    if (!this.#options.keepsLinks && !staysInsideHome(path, target)) {
      this.#skippedLinks.push(path);
      return;
    }
    await symlink(Buffer.from(target, "latin1"), this.#resolve(path));
    await this.#chown(path);
  }

  async #chown(path: string): Promise<void> {
    const { owner = null } = this.#options;
    if (owner !== null && path.startsWith(HOME)) await lchown(this.#resolve(path), owner.uid, owner.gid);
  }

  async #requireSpace(bytes: number): Promise<void> {
    this.#bytesUntilSpaceCheck -= bytes;
    if (this.#bytesUntilSpaceCheck > 0) return;
    const { space = readDiskSpace } = this.#options;
    const { freeBytes, totalBytes, hasFreeFiles } = await space(this.#directory);
    const reserve = Math.min(totalBytes * IMPORT_RESERVE_RATIO, IMPORT_RESERVE_BYTES);
    if (freeBytes - bytes < reserve || !hasFreeFiles)
      throw refused("this host does not have enough free space");
    this.#bytesUntilSpaceCheck = SPACE_CHECK_BYTES;
  }

  #resolve(path: string): Buffer {
    return Buffer.concat([Buffer.from(`${this.#directory}/`), Buffer.from(path, "latin1")]);
  }
}

/** Normalizes an archive entry's path. Null if it is not part of an instance. Throws on path traversal. */
function normalizeEntryPath(text: string): string | null {
  const names = text.split("/").filter((name) => name !== "" && name !== ".");
  if (text.startsWith("/") || names.includes(".."))
    throw refused(`the archive contains the unsafe path ${text}`);
  const path = names.join("/");
  return names[0] === HOME || TOP_LEVEL_FILES.test(path) ? path : null;
}

/**
 * Allows `..` only at the start of a symlink target, where it passes through real directories. Any symlinks further
 * down obey the same rule.
 */
function staysInsideHome(path: string, target: string): boolean {
  const names = target.split("/").filter((name) => name !== "" && name !== ".");
  const down = names.findIndex((name) => name !== "..");
  if (target.startsWith("/") || (down !== -1 && names.includes("..", down))) return false;
  return `${join(dirname(path), target)}/`.startsWith(`${HOME}/`);
}

function refused(reason: string): AppError {
  return new AppError("change_refused", { what: "receive the instance's disks", reason });
}
