import { once } from "node:events";
import type { FileHandle } from "node:fs/promises";
import { connect, type Socket } from "node:net";

import { pathOf, WorkloadPath } from "#agent/lib/files/workload-path.ts";

/**
 * QEMU's working directory, which a guest controls if it escapes. No other user can reach the directory, so its files
 * may be world-readable.
 */
export class QemuWorkDir {
  readonly #path: WorkloadPath;

  constructor(path: string) {
    this.#path = WorkloadPath.entry(path);
  }

  /** Connects to a Unix socket, even if its path is too long for a socket address. */
  async connect(name: string): Promise<Socket> {
    const found = await this.socket(name);
    // QEMU may exit while the file is being closed, before the caller listens to the socket.
    const socket = connect(pathOf(found)).on("error", () => undefined);
    try {
      await once(socket, "connect");
    } finally {
      await found.close();
    }
    if (socket.destroyed) throw new Error("QEMU has exited");
    return socket;
  }

  socket(name: string): Promise<FileHandle> {
    return this.#path.below(name).openSocket();
  }

  async write(name: string, content: string | Uint8Array): Promise<void> {
    await this.remove(name);
    await using file = await this.#path.below(name).open("create");
    await file.writeFile(content);
    await file.chmod(0o644);
  }

  /** Replaces a subdirectory with one that holds these files. */
  async writeDirectory(name: string, files: Readonly<Record<string, string>>): Promise<void> {
    await this.remove(name);
    await this.#path.below(name).makeDirectory(0o755);
    for (const [file, content] of Object.entries(files)) await this.write(`${name}/${file}`, content);
  }

  /** Lets QEMU write to a file that the agent has created beside this directory since QEMU started. */
  async share(path: string): Promise<void> {
    const owner = await this.#path.stat();
    await using file = await WorkloadPath.entry(path).open();
    if (owner === null || (await file.stat()).uid === owner.uid) return;
    await (process.getuid?.() === 0 ? file.chown(owner.uid, owner.gid) : file.chmod(0o666));
  }

  remove(name: string): Promise<void> {
    return this.#path.below(name).remove();
  }
}
