import { isLoading, numberOf } from "./parse-info.ts";
import type { RedisCommands } from "./typed-command-wrappers.ts";

/** Has Redis rewrite its data if that has changed, and fits. Until then, deleting keys only adds to its files. */
export async function reclaimDisk(redis: RedisCommands, bytesMax: number): Promise<void> {
  const info = await redis.info();
  const isBusy = ["aof_rewrite_in_progress", "rdb_bgsave_in_progress"].some((name) => info.get(name) === "1");
  if (isBusy || isLoading(info) || numberOf(info, "used_memory_dataset") > bytesMax) return;
  if (info.get("aof_enabled") === "1") {
    if (numberOf(info, "aof_current_size") > numberOf(info, "aof_base_size")) await redis.rewriteAof();
  } else if (
    numberOf(info, "rdb_changes_since_last_save") > 0 &&
    (await redis.options(["save"]))["save"] !== ""
  )
    await redis.dump();
}
