// oxlint-disable-next-line no-restricted-imports -- reads muster's own Lua files
import { readFile } from "node:fs/promises";
import { dirname } from "node:path";

import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import type { Locate } from "#agent/databases/engines/untrusted-paths.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { ENGINE_RESPONSE_MS_MAX } from "#shared/lib/limits.ts";
import { AdminConsole } from "./admin-console.ts";
import { writeLeaseFile } from "./lease-file.ts";

/** Lua files concatenated in this order; each may use the locals of earlier ones. */
const PROGRAM_PARTS = [
  "kept.lua",
  "versions.lua",
  "snapshots.lua",
  "queue.lua",
  "journal.lua",
  "room.lua",
  "promise.lua",
  "succession.lua",
  "logins.lua",
  "clients.lua",
  "sharding-report.lua",
  "bucket-moves.lua",
  "bucket-triggers.lua",
  "sharding.lua",
  "instance.lua",
] as const;

/** How the driver reaches a Tarantool process. */
export interface ControlChannel {
  /** Runs an operation of instance.lua. Rejects with `EngineUnreachable` on timeout, though the operation continues. */
  call(name: string, request: object, timeoutMs: number): Promise<unknown>;
  /** Leaves a lease where Tarantool finds it if it is too busy for a call. */
  storeLease(lease: Lease): Promise<void>;
  /**
   * Sets or clears the sync attribute of the database's directory (journal.lua). That takes its owner, which an isolated
   * Tarantool is not. Never rejects, because Tarantool reports a missing attribute.
   */
  syncNewFiles(shouldSync: boolean): Promise<void>;
}

interface Options {
  /** Allows the operator's `admin.sock` to be a symlink. If absent, no link is followed. */
  readonly locate?: Locate;
  /** The Unix socket that init.lua opens in the database's directory. */
  readonly adminSocket: string;
  /** Rejects with `EngineUnreachable` if a foreign process owns the socket. If absent, any owner is accepted. */
  readonly checkOwnership?: () => Promise<void>;
}

/** Sends the Lua program with every call. The agent plans each change; the program executes it. */
export function consoleChannel(
  clock: Clock,
  { adminSocket, locate, checkOwnership }: Options,
): ControlChannel {
  const console = new AdminConsole(clock, adminSocket, locate);
  let program: Promise<string> | undefined;
  return {
    async call(name, request, timeoutMs) {
      program ??= readProgram();
      await checkOwnership?.();
      return console.run(await program, [name, request], timeoutMs);
    },
    storeLease: (lease) => writeLeaseFile(dirname(adminSocket), lease),
    async syncNewFiles(shouldSync) {
      const options = { cwd: dirname(adminSocket), timeout: ENGINE_RESPONSE_MS_MAX };
      await runTool(["chattr", shouldSync ? "+S" : "-S", "."], options).catch(() => undefined);
    },
  };
}

async function readProgram(): Promise<string> {
  return (await Promise.all(PROGRAM_PARTS.map(readLua))).join("");
}

export function readLua(name: string): Promise<string> {
  return readFile(new URL(`./${name}`, import.meta.url), "utf8");
}
