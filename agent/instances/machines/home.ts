import { once } from "node:events";
import { constants, mkdir, open, readdir, rm, rmdir, type FileHandle } from "node:fs/promises";
import { connect, type Socket } from "node:net";

const { O_CREAT, O_DIRECTORY, O_EXCL, O_NOFOLLOW, O_RDONLY, O_WRONLY } = constants;
/** Of open(2); Node has no name for it. */
const O_PATH = 0o10_000_000;

/**
 * A folder in which QEMU works. A guest that has broken out of its machine may have put links there, and the agent has more rights than it: so none is
 * followed. Nobody else gets as far as this folder, so what is in it may be open to all.
 */
export class Home implements AsyncDisposable {
  readonly #folder: FileHandle;

  private constructor(folder: FileHandle) {
    this.#folder = folder;
  }

  static async open(path: string): Promise<Home> {
    return new Home(await open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW));
  }

  /** Also where the whole path is too long for the address of a socket. */
  async connect(name: string): Promise<Socket> {
    await using found = await this.socket(name);
    const socket = connect(`/proc/self/fd/${found.fd}`);
    await once(socket, "connect");
    return socket;
  }

  /** What leads to it, whatever gets its name later. */
  async socket(name: string): Promise<FileHandle> {
    const found = await open(this.#path(name), O_PATH | O_NOFOLLOW);
    if ((await found.stat()).isSocket()) return found;
    await found.close();
    throw new Error(`${name} is no socket`);
  }

  async write(name: string, content: string | Uint8Array): Promise<void> {
    await this.remove(name);
    await using file = await open(this.#path(name), O_WRONLY | O_CREAT | O_EXCL, 0o600);
    await file.writeFile(content);
    await file.chmod(0o644);
  }

  /** A new, empty one in this one. */
  async folder(name: string): Promise<Home> {
    await this.remove(name);
    await mkdir(this.#path(name));
    const made = await Home.open(this.#path(name));
    await made.#folder.chmod(0o755);
    return made;
  }

  /** Lets QEMU write to a file of the agent's, beside this folder, that was made after it had started. */
  async share(path: string): Promise<void> {
    const { uid, gid } = await this.#folder.stat();
    await using file = await open(path, O_RDONLY | O_NOFOLLOW);
    if ((await file.stat()).uid === uid) return;
    await (process.getuid?.() === 0 ? file.chown(uid, gid) : file.chmod(0o666));
  }

  /** A file, or a folder with files in it. Never by a path through that folder: it may be a link by then. */
  async remove(name: string): Promise<void> {
    await using inner = await Home.open(this.#path(name)).catch(() => null);
    if (inner === null) return await rm(this.#path(name), { force: true });
    for (const file of await readdir(inner.#path(""))) await rm(inner.#path(file), { force: true });
    await rmdir(this.#path(name));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#folder.close();
  }

  #path(name: string): string {
    return `/proc/self/fd/${this.#folder.fd}/${name}`;
  }
}
