import type { RedisCommands } from "./typed-command-wrappers.ts";
import type { Info } from "./parse-info.ts";

/** Returns the error that an unfenced Redis would give for writes, or null if it would accept them. */
export async function writeErrorOf(redis: RedisCommands, info: Info): Promise<string | null> {
  if (info.get("aof_enabled") === "1" && info.get("aof_last_write_status") === "err")
    return "MISCONF Errors writing to the AOF file";
  if (info.get("rdb_last_bgsave_status") === "err") {
    const { save, ...stops } = await redis.options(["save", "stop-writes-on-bgsave-error"]);
    if (save !== "" && Object.values(stops).includes("yes"))
      return "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk";
  }
  return isOutOfMemory(info) ? "OOM command not allowed when used memory > 'maxmemory'" : null;
}

/** Client buffers count towards `maxmemory`, so almost all writes fail with less free memory than this. */
const HEADROOM_BYTES = 65_536;

function isOutOfMemory(info: Info): boolean {
  const [limit = 0, used = 0, uncounted = 0] = ["maxmemory", "used_memory", "mem_not_counted_for_evict"].map(
    (name) => Number(info.get(name) ?? 0),
  );
  if (limit === 0 || used - uncounted <= limit - HEADROOM_BYTES) return false;
  const policy = info.get("maxmemory_policy") ?? "";
  const hasExpiring = [...info].some(
    ([name, value]) => /^db\d+$/.test(name) && /\bexpires=[1-9]/.test(value),
  );
  return policy === "noeviction" || (policy.startsWith("volatile-") && !hasExpiring);
}
