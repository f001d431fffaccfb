// oxlint-disable-next-line no-restricted-imports -- inspects links, and opens nothing
import { lstat, readlink, realpath } from "node:fs/promises";
import { join } from "node:path";

import { isAlive, ownUserOf, type ProcessIdentity } from "#agent/host/supervision/process-identity.ts";
import { listPids } from "#agent/host/supervision/process-watch.ts";
import { hasSocket, unixListeners, type Socket } from "#agent/host/supervision/listening-sockets.ts";
import { readOwnPidFile } from "#agent/host/supervision/pid-file.ts";
import { EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";

/** Verifies that the admin console belongs to the agent's Tarantool, which exits if the socket is taken. */
export class ConsoleOwnership {
  readonly #workDir: string;
  #verified: ProcessIdentity | null = null;
  /** The last search of all processes for a foreign Tarantool. Its result holds while the same consoles are open. */
  #search: { readonly inodes: string; readonly pid: number | null } = { inodes: "", pid: null };

  constructor(workDir: string) {
    this.#workDir = workDir;
  }

  /** Rejects with `EngineUnreachable` unless the agent's Tarantool owns the console. */
  async check(): Promise<void> {
    if (this.#verified !== null && isAlive(this.#verified)) return;
    this.#verified = null;
    const started = await readOwnPidFile(this.#workDir);
    const user = started === null ? null : ownUserOf(started);
    const console = await lstat(join(this.#workDir, "admin.sock")).catch(() => null);
    if (user !== null && console?.uid === user) {
      this.#verified = started;
      return;
    }
    const consoles = await unixListeners("admin.sock");
    if (started !== null && isAlive(started) && (await ownsAnySocket(started.pid, consoles))) {
      this.#verified = started;
      return;
    }
    const directory = await realpath(this.#workDir).catch(() => null);
    const inodes = consoles.map(({ inode }) => inode).join();
    if (inodes !== this.#search.inodes) this.#search = { inodes, pid: await holderIn(directory, consoles) };
    const { pid } = this.#search;
    // The agent's own Tarantool may have been started, and have opened its console, during the search.
    if (pid === null || pid === (await readOwnPidFile(this.#workDir))?.pid)
      throw new EngineUnreachable("Tarantool has not opened its admin console");
    throw new EngineUnreachable(
      `${directory} is in use by a Tarantool (process ${pid}) that the agent did not start; stop that process`,
      { needsOperator: true },
    );
  }
}

/** Returns the process that runs in `directory` and holds one of the sockets. */
async function holderIn(directory: string | null, sockets: readonly Socket[]): Promise<number | null> {
  for (const pid of await listPids()) {
    const cwd = await readlink(`/proc/${pid}/cwd`).catch(() => "");
    if (cwd === directory && (await ownsAnySocket(pid, sockets))) return pid;
  }
  return null;
}

async function ownsAnySocket(pid: number, sockets: readonly Socket[]): Promise<boolean> {
  const results = await Promise.all(sockets.map((socket) => hasSocket(pid, socket)));
  return results.includes(true);
}
