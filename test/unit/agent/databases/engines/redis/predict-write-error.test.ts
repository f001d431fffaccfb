import { expect, test } from "vitest";

import type { RedisCommands } from "#agent/databases/engines/redis/typed-command-wrappers.ts";
import { parseInfo } from "#agent/databases/engines/redis/parse-info.ts";
import { writeErrorOf } from "#agent/databases/engines/redis/predict-write-error.ts";

const FULL = ["maxmemory:1000000", "used_memory:1300000", "mem_not_counted_for_evict:200000"];
const SAVES = { save: "3600 1", "stop-writes-on-bgsave-error": "yes" };

test.each<[string, readonly string[], Readonly<Record<string, string>>, string | null]>([
  ["it is healthy", ["aof_enabled:1", "aof_last_write_status:ok", "rdb_last_bgsave_status:ok"], SAVES, null],
  [
    "its append-only file cannot be written",
    ["aof_enabled:1", "aof_last_write_status:err"],
    SAVES,
    "MISCONF",
  ],
  ["it has no append-only file any more", ["aof_enabled:0", "aof_last_write_status:err"], SAVES, null],
  ["it cannot save", ["rdb_last_bgsave_status:err"], SAVES, "MISCONF"],
  [
    "save errors are ignored",
    ["rdb_last_bgsave_status:err"],
    { ...SAVES, [Object.keys(SAVES)[1] ?? ""]: "no" },
    null,
  ],
  ["a save failed but saving is off", ["rdb_last_bgsave_status:err"], { ...SAVES, save: "" }, null],
  ["its memory is full", [...FULL, "maxmemory_policy:noeviction"], SAVES, "OOM"],
  ["its memory is full of evictable keys", [...FULL, "maxmemory_policy:allkeys-lru"], SAVES, null],
  [
    "full with no expiring key",
    [...FULL, "maxmemory_policy:volatile-ttl", "db0:keys=9,expires=0"],
    SAVES,
    "OOM",
  ],
  [
    "full with an expiring key",
    [...FULL, "maxmemory_policy:volatile-ttl", "db0:keys=9,expires=1"],
    SAVES,
    null,
  ],
  [
    "only uncounted memory exceeds the limit",
    ["maxmemory:1200000", ...FULL.slice(1), "maxmemory_policy:noeviction"],
    SAVES,
    null,
  ],
  ["maxmemory is 0", ["maxmemory:0", ...FULL.slice(1), "maxmemory_policy:noeviction"], SAVES, null],
])("determines why Redis rejects writes when %s", async (_, lines, options, word) => {
  const redis = { options: async () => options } as unknown as RedisCommands;
  const refusal = await writeErrorOf(redis, parseInfo(lines.join("\r\n")));
  expect(refusal?.split(" ")[0] ?? null).toBe(word);
});
