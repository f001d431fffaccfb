import { createHash } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- reads muster's own Lua files
import { readFile } from "node:fs/promises";
import { dirname } from "node:path";

import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import type { Locate } from "#agent/databases/engines/untrusted-paths.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import { ownTimeMs } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { ENGINE_RESPONSE_MS_MAX } from "#shared/lib/limits.ts";
import { AdminConsole } from "./admin-console.ts";
import { writeLeaseFile } from "#agent/databases/engines/lease-file.ts";
import { linkModules } from "./lua-modules.ts";

/** How the driver reaches a Tarantool process. */
export interface ControlChannel {
  /** Runs an operation of calls.lua. Rejects with `EngineUnreachable` on timeout, though the operation continues. */
  call(name: string, request: object, timeoutMs: number): Promise<unknown>;
  /** Leaves a lease where Tarantool finds it if it is too busy for a call. */
  storeLease(lease: Lease): Promise<void>;
  /**
   * Sets or clears the sync attribute of the database's directory (wal-sync.lua). That takes its owner, which an isolated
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

/** The response of a Tarantool that has no program, or another version of it. */
const NOT_LOADED = "not loaded";

/** Lua for `AdminConsole.run`. */
interface Program {
  /** Runs an operation of the program that Tarantool has loaded, or responds with `NOT_LOADED`. */
  readonly call: string;
  /** Loads the program and runs the operation without yielding between, so that no other version can intervene. */
  readonly loadAndCall: string;
}

/** The Lua program, read once for all of the agent's databases. */
let program: Program | undefined;

/** Sends the Lua program only to a process that lacks it. The agent plans each change; the program executes it. */
export function consoleChannel(
  clock: Clock,
  { adminSocket, locate, checkOwnership }: Options,
): ControlChannel {
  const console = new AdminConsole(clock, adminSocket, locate);
  return {
    async call(name, request, timeoutMs) {
      const { call, loadAndCall } = (program ??= await readProgram());
      await checkOwnership?.();
      const endMs = ownTimeMs(clock) + timeoutMs;
      const response = await console.run(call, [name, request], timeoutMs);
      if (response !== NOT_LOADED) return response;
      return console.run(loadAndCall, [name, request], Math.max(1, Math.round(endMs - ownTimeMs(clock))));
    },
    storeLease: (lease) => writeLeaseFile(dirname(adminSocket), lease),
    async syncNewFiles(shouldSync) {
      const options = { cwd: dirname(adminSocket), timeout: ENGINE_RESPONSE_MS_MAX };
      await runTool(["chattr", shouldSync ? "+S" : "-S", "."], options).catch(() => undefined);
    },
  };
}

async function readProgram(): Promise<Program> {
  const modules = await linkModules("calls");
  const version = createHash("sha256").update(modules).digest("hex").slice(0, 16);
  const call = `local state = rawget(_G, '_muster')
local program = state and state.program
if program and program.version == '${version}' then return program.run(...) end
return '${btoa(JSON.stringify(NOT_LOADED))}'`;
  return { call, loadAndCall: `${modules}import('calls').install('${version}')\n${call}` };
}

export function readLua(name: string): Promise<string> {
  return readFile(new URL(`./${name}`, import.meta.url), "utf8");
}
