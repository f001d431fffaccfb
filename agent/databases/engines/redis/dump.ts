import { join } from "node:path";

import type { Locate } from "#agent/databases/engines/locate.ts";
import type { EngineDump } from "#agent/databases/engines/engine.ts";
import type { RedisCommands } from "./commands.ts";
import { positionInDump } from "./dump-head.ts";
import { positionOf, versionOf, type Info } from "./info.ts";

/** What this agent has begun. */
export interface DumpState {
  begun: boolean;
}

/**
 * Whether everything is in Redis's files that it had in memory at the first of these calls; until then, call it again. A whole append-only file has
 * it all, but for what Redis still writes when it is told to end. Rejects when the disk does not take it.
 */
export async function hasWritten(redis: RedisCommands, state: DumpState): Promise<boolean> {
  return isAppending(await redis.info()) || isDumped(redis, state);
}

/** The same of a file that Redis writes anew. */
export async function isDumped(redis: RedisCommands, state: DumpState): Promise<boolean> {
  if (!state.begun) {
    state.begun = await redis.dump();
    return false;
  }
  const info = await redis.info();
  if (info.get("rdb_bgsave_in_progress") !== "0") return false;
  state.begun = false;
  if (info.get("rdb_last_bgsave_status") === "ok") return true;
  throw new Error("Redis cannot write its data to the disk; its log says why");
}

/** All its data in a file that Redis writes anew; null until it is there. */
export async function dumped(
  redis: RedisCommands,
  state: DumpState,
  locate: Locate,
): Promise<EngineDump | null> {
  if (!(await isDumped(redis, state))) return null;
  const info = await redis.info();
  const { dir = "", dbfilename = "" } = await redis.options(["dir", "dbfilename"]);
  const written = await positionInDump(await locate(join(dir, dbfilename)));
  return {
    folder: dir,
    files: [dbfilename],
    position: written?.position ?? positionOf(info),
    version: versionOf(info),
    memoryBytes: Number(info.get("used_memory") ?? 0),
  };
}

/** Right after it was switched on, the file is not whole yet. */
export function isAppending(info: Info): boolean {
  return Object.entries(WHOLE).every(([name, value]) => info.get(name) === value);
}

const WHOLE = {
  aof_enabled: "1",
  aof_last_write_status: "ok",
  aof_last_bgrewrite_status: "ok",
  aof_rewrite_in_progress: "0",
  aof_rewrite_scheduled: "0",
};
