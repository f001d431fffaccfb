import { join } from "node:path";

import type { Locate } from "#agent/databases/engines/untrusted-paths.ts";
import type { EngineDump } from "#agent/databases/engines/engine-interface.ts";
import type { RedisCommands } from "./typed-command-wrappers.ts";
import { positionInDump } from "./rdb-header.ts";
import { memoryWithoutBuffers } from "./sized-defaults.ts";
import { positionOf, releaseOf, type Info } from "./parse-info.ts";

/** Tracks a background save that this agent has started. */
export interface DumpState {
  /** The `run_id` of the Redis that is saving. After a restart, the file on disk is an older one. */
  runId: string | null;
}

/**
 * Returns true once all data that Redis had at the first call is in its files; call again until then. A complete
 * append-only file suffices, because Redis flushes the rest on shutdown. Rejects on a disk error.
 */
export async function pollFlush(redis: RedisCommands, state: DumpState): Promise<boolean> {
  return isAofComplete(await redis.info()) || pollBackgroundSave(redis, state);
}

/** Starts a background save, and returns true from a later call once it has finished. Rejects if it failed. */
export async function pollBackgroundSave(redis: RedisCommands, state: DumpState): Promise<boolean> {
  if (state.runId !== redis.runId) {
    if (await redis.dump()) state.runId = redis.runId;
    return false;
  }
  const info = await redis.info();
  if (info.get("rdb_bgsave_in_progress") !== "0") return false;
  state.runId = null;
  if (info.get("rdb_last_bgsave_status") === "ok") return true;
  throw new Error("Redis cannot save its data to disk; see the Redis log");
}

/** Returns a fresh RDB dump, or null while it is still being written. */
export async function pollDump(
  redis: RedisCommands,
  state: DumpState,
  locate: Locate,
): Promise<EngineDump | null> {
  if (!(await pollBackgroundSave(redis, state))) return null;
  const info = await redis.info();
  const { dir = "", dbfilename = "" } = await redis.options(["dir", "dbfilename"]);
  const written = await positionInDump(await locate(join(dir, dbfilename)));
  return {
    directory: dir,
    files: [dbfilename],
    position: written?.position ?? positionOf(info),
    ...releaseOf(info),
    memoryBytes: memoryWithoutBuffers(info),
  };
}

/** Whether the append-only file has all data, which is not the case right after it is enabled. */
export function isAofComplete(info: Info): boolean {
  return Object.entries(AOF_COMPLETE_INFO).every(([name, value]) => info.get(name) === value);
}

const AOF_COMPLETE_INFO = {
  aof_enabled: "1",
  aof_last_write_status: "ok",
  aof_last_bgrewrite_status: "ok",
  aof_rewrite_in_progress: "0",
  aof_rewrite_scheduled: "0",
};
