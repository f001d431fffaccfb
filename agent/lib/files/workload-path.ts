import { closeSync, fstatSync, openSync, type PathLike, type Stats } from "node:fs";
import {
  chmod,
  constants,
  copyFile,
  link,
  lstat,
  mkdir,
  open,
  readdir,
  rename,
  rmdir,
  unlink,
  type FileHandle,
} from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { basename, dirname, join } from "node:path";

import { errorCode } from "#shared/lib/system-error-code.ts";
import { writeFileAtomic } from "./atomic-write.ts";
import { readDiskSpace, type DiskSpace } from "./disk-space.ts";

const {
  COPYFILE_EXCL,
  O_CREAT,
  O_DIRECTORY,
  O_EXCL,
  O_NOFOLLOW,
  O_NONBLOCK,
  O_RDONLY,
  O_RDWR,
  O_WRONLY,
  O_APPEND,
} = constants;
/** The `O_PATH` flag of open(2), which Node does not export. */
const O_PATH = 0o10_000_000;
const FLAGS = {
  read: O_RDONLY,
  update: O_RDWR,
  upsert: O_RDWR | O_CREAT,
  append: O_WRONLY | O_CREAT | O_APPEND,
  create: O_RDWR | O_CREAT | O_EXCL,
};
const TEXT_BYTES_MAX = 16 * 2 ** 20;
/** Maximum directory depth, because a recursive walk holds one file descriptor per level. */
const DEPTH_MAX = 512;

/** A workload has put a link, pipe or directory where a file belongs, or has named a path outside its directory. */
export class UnsafePath extends Error {}

/**
 * A path inside a directory that a workload can write to. The workload may replace any component at any time, and the
 * agent has more permissions. Each component is therefore opened through its parent's descriptor, symlinks are never
 * followed, and only regular files are read or written.
 */
export class WorkloadPath {
  readonly #root: string;
  #names: readonly string[] = [];

  /** @param root A directory that the workload cannot replace. Symlinks in `root` itself are followed. */
  constructor(root: string) {
    this.#root = root;
  }

  /** Wraps a path whose parent directory the workload cannot replace. */
  static entry(path: string): WorkloadPath {
    return new WorkloadPath(dirname(path)).below(basename(path));
  }

  /** The plain path string. Safe only for messages, or inside a directory created by `makePrivate`. */
  get text(): string {
    return join(this.#root, ...this.#names);
  }

  below(relative: string): WorkloadPath {
    const names = relative.split("/").filter((name) => name !== "" && name !== ".");
    if (relative.startsWith("/") || names.includes(".."))
      throw new UnsafePath(`${JSON.stringify(relative)} is outside ${this.text}`);
    const path = new WorkloadPath(this.#root);
    path.#names = [...this.#names, ...names];
    return path;
  }

  /** Opens a workload's file. `upsert` and `append` create a missing one; `create` rejects an existing one. */
  async open(to: keyof typeof FLAGS = "read", mode = 0o600): Promise<FileHandle> {
    // Without O_NONBLOCK, opening a FIFO would block a thread forever.
    const file = await this.#withPinnedParent((path) =>
      open(path, FLAGS[to] | O_NOFOLLOW | O_NONBLOCK, mode),
    );
    if ((await file.stat()).isFile()) return file;
    await file.close();
    throw this.#notRegularError();
  }

  /** Opens a handle to a Unix socket file. Connect to it through `pathOf(handle)`. */
  async openSocket(): Promise<FileHandle> {
    const socket = await this.#withPinnedParent((path) => open(path, O_PATH | O_NOFOLLOW));
    if ((await socket.stat()).isSocket()) return socket;
    await socket.close();
    throw new UnsafePath(`${this.text} is not a socket`);
  }

  /** Connects to a unix socket without Node's thread pool, which a hung share can fill. */
  connectSync(): Socket {
    using opened = new DisposableStack();
    let [path, isSocket] = [this.#root, false];
    for (const [index, name] of this.#names.entries()) {
      const flags = O_PATH | O_NOFOLLOW | (index < this.#names.length - 1 ? O_DIRECTORY : 0);
      const fd = opened.adopt(openSync(`${path}/${name}`, flags), closeSync);
      [path, isSocket] = [pathOf({ fd }), fstatSync(fd).isSocket()];
    }
    if (!isSocket) throw new UnsafePath(`${this.text} is not a socket`);
    // The descriptors can be closed afterwards, because Node calls connect(2) synchronously.
    return connect(path);
  }

  async readText(): Promise<string> {
    await using file = await this.open();
    const { size } = await file.stat();
    if (size > TEXT_BYTES_MAX) throw new UnsafePath(`${this.text} is larger than ${TEXT_BYTES_MAX} bytes`);
    const { buffer, bytesRead } = await file.read(Buffer.alloc(size), 0, size, 0);
    return buffer.toString("utf8", 0, bytesRead);
  }

  /** Replaces the file atomically and durably. */
  write(content: string, mode = 0o600): Promise<void> {
    return this.#withPinnedParent((path) => writeFileAtomic(path, content, mode));
  }

  stat(): Promise<Stats | null> {
    return this.#withPinnedParent((path) => lstat(path)).catch(ifMissing(null));
  }

  diskSpace(): Promise<DiskSpace> {
    return readDiskSpace(this.text);
  }

  list(): Promise<string[]> {
    return this.#withOpenDirectory((path) => readdir(path)).catch(ifMissing([]));
  }

  /** Yields this path if it is a regular file, or all regular files under it if it is a directory. */
  async *files(): AsyncGenerator<{ readonly path: WorkloadPath; readonly bytes: number }> {
    const found = await this.stat();
    if (found?.isFile() === true) yield { path: this, bytes: found.size };
    if (found?.isDirectory() !== true) return;
    if (this.#names.length > DEPTH_MAX) throw tooDeep();
    for (const name of await this.list()) yield* this.below(name).files();
  }

  async syncFiles(): Promise<void> {
    for await (const { path } of this.files()) {
      await using file = await path.open();
      await file.sync();
    }
  }

  syncDirectory(): Promise<void> {
    return this.#withOpenDirectory(async (path) => {
      await using directory = await open(path);
      await directory.sync();
    });
  }

  async makeDirectory(mode = 0o700): Promise<void> {
    if ((await this.stat())?.isDirectory() === true) return;
    await this.#withPinnedParent((path) => mkdir(path, mode));
    await this.#withOpenDirectory((path) => chmod(path, mode));
  }

  /**
   * Replaces this path with an empty directory that only the agent can enter. An isolated workload cannot rename it,
   * because the workload's directory has the sticky bit.
   */
  async makePrivate(): Promise<string> {
    await this.remove();
    await this.#withPinnedParent((path) => mkdir(path, 0o700));
    return this.text;
  }

  moveTo(target: WorkloadPath): Promise<void> {
    return this.#withPinnedParent((from) => target.#withPinnedParent((to) => rename(from, to)));
  }

  /** Copies this file to a new path in a private directory. */
  async copyTo(target: string): Promise<void> {
    await using file = await this.open();
    await copyFile(pathOf(file), target, COPYFILE_EXCL);
  }

  /** Hard-links this file into a private directory, or copies it where a link is not possible. */
  async linkTo(target: string): Promise<void> {
    await this.#withPinnedParent((path) => link(path, target)).catch(() => this.copyTo(target));
    if ((await lstat(target)).isFile()) return;
    await unlink(target);
    throw this.#notRegularError();
  }

  /** Removes this path recursively, if it exists. */
  remove(): Promise<void> {
    return this.#withPinnedParent((path) => removeEntry(path, 0)).catch(ifMissing(undefined));
  }

  /**
   * Calls `use` with a path whose parent is pinned by a file descriptor, so the workload can swap only the last
   * component.
   */
  async #withPinnedParent<T>(use: (path: string) => Promise<T>): Promise<T> {
    await using opened = new AsyncDisposableStack();
    let parent = this.#root;
    try {
      for (const name of this.#names.slice(0, -1))
        parent = pathOf(opened.use(await openDirectory(`${parent}/${name}`)));
      return await use(`${parent}/${this.#names.at(-1) ?? ""}`);
    } catch (error) {
      if (["ELOOP", "ENXIO", "EISDIR"].includes(errorCode(error) ?? "")) throw this.#notRegularError();
      if (error instanceof Error)
        error.message = error.message.replace(/'\/proc\/self\/fd\/[^']*'/, () => `'${this.text}'`);
      throw error;
    }
  }

  #withOpenDirectory<T>(use: (path: string) => Promise<T>): Promise<T> {
    return this.#withPinnedParent(async (path) => {
      await using directory = await openDirectory(path);
      return await use(pathOf(directory));
    });
  }

  #notRegularError(): UnsafePath {
    return new UnsafePath(`${this.text} is not a regular file`);
  }
}

/** Returns a `/proc/self/fd` path that refers to the open file even if its name is later replaced. */
export function pathOf({ fd }: Pick<FileHandle, "fd">): string {
  return `/proc/self/fd/${fd}`;
}

/**
 * Removes a tree through file descriptors. Node's recursive `rm` uses paths, so it could follow a directory that was
 * swapped for a symlink.
 */
async function removeEntry(path: PathLike, depth: number): Promise<void> {
  const found = await lstat(path).catch(ifMissing(null));
  if (found?.isDirectory() !== true) return unlink(path).catch(ifMissing(undefined));
  if (depth > DEPTH_MAX) throw tooDeep();
  // An empty directory can be removed without the right to read it.
  if (
    await rmdir(path).then(
      () => true,
      () => false,
    )
  )
    return;
  await using directory = await openDirectory(path);
  // Use buffers, because file names need not be valid UTF-8.
  const prefix = Buffer.from(`${pathOf(directory)}/`);
  for (const name of await readdir(prefix, "buffer"))
    await removeEntry(Buffer.concat([prefix, name]), depth + 1).catch(ifMissing(undefined));
  await rmdir(path);
}

function openDirectory(path: PathLike): Promise<FileHandle> {
  return open(path, O_PATH | O_DIRECTORY | O_NOFOLLOW);
}

function tooDeep(): UnsafePath {
  return new UnsafePath(`directories are nested more than ${DEPTH_MAX} deep`);
}

function ifMissing<T>(value: T): (error: unknown) => T {
  return (error) => {
    if (errorCode(error) === "ENOENT") return value;
    throw error;
  };
}
